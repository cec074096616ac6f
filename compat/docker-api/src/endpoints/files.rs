//! `/secrets` and `/configs`.

use axum::response::IntoResponse;
use base64::prelude::*;
use hyper::StatusCode;
use serde_json::{Value, json};
use swarmlet_core::model::{Content, FileKind, FileSpec, StoredFile};
use swarmlet_proto::v1;

use crate::api::{Api, read};
use crate::call::{Call, created, ok};
use crate::error::{ApiError, Result};
use crate::json::Field::{Filled, Given, Ignored, Refused};
use crate::json::Shape::{self, Any, Labels, Object, Text};
use crate::json::{Checked, sparse};

const SPEC: Shape = Object(&[
    ("Name", Filled(Text)),
    ("Labels", Filled(Labels)),
    // An error about its type would quote it.
    ("Data", Given(Any)),
    ("Driver", Refused("send the content itself")),
    ("Templating", Given(TEMPLATING)),
]);

const TEMPLATING: Shape = Object(&[
    ("Name", Filled(Text)),
    ("Options", Ignored("templates have no options")),
]);

pub(super) async fn list(api: &Api, call: Call, kind: FileKind) -> Result {
    let filters = call.filters()?.only(&["id", "name", "names", "label"])?;
    let mut found = files(api, kind, None).await?;
    found.retain(
        |StoredFile {
             id, spec, replaced, ..
         }| {
            !replaced
                && filters.names(id.as_str(), &spec.name)
                && filters.equals("names", &spec.name)
                && filters.labels("label", &spec.labels)
        },
    );
    if kind == FileKind::Config {
        // Docker lists the contents as well.
        for config in std::mem::take(&mut found) {
            match files(api, kind, Some(config.id.as_str())).await {
                Err(removed) if removed.status == StatusCode::NOT_FOUND => {}
                complete => found.extend(complete?),
            }
        }
    }
    ok(Value::from_iter(found.iter().map(shown)))
}

pub(super) async fn inspect(api: &Api, kind: FileKind, id: &str) -> Result {
    ok(shown(
        files(api, kind, Some(id))
            .await?
            .first()
            .ok_or_else(|| ApiError::not_found(kind.name(), id))?,
    ))
}

pub(super) async fn create(api: &Api, mut call: Call, kind: FileKind) -> Result {
    let request = v1::CreateFileRequest {
        kind: number(kind),
        spec: Some(spec(&mut call).await?),
        ..v1::CreateFileRequest::default()
    };
    let id = api.control()?.create_file(request).await?.into_inner().id;
    Ok(call.warned(created(json!({"ID": id}))?))
}

pub(super) async fn update(api: &Api, mut call: Call, kind: FileKind, id: &str) -> Result {
    let (spec, expected) = (Some(spec(&mut call).await?), call.expected(kind.name())?);
    api.control()?
        .update_file(v1::UpdateFileRequest {
            kind: number(kind),
            id: id.to_owned(),
            expected,
            spec,
        })
        .await?;
    Ok(call.warned(()))
}

pub(super) async fn remove(api: &Api, kind: FileKind, id: &str) -> Result {
    api.control()?
        .remove_file(v1::RemoveFileRequest {
            kind: number(kind),
            id: id.to_owned(),
            once_unused: false,
        })
        .await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn files(api: &Api, kind: FileKind, name: Option<&str>) -> Result<Vec<StoredFile>> {
    let request = v1::ListFilesRequest {
        kind: number(kind),
        name: name.map(str::to_owned),
    };
    read(api.control()?.list_files(request).await?.into_inner().files)
}

async fn spec(call: &mut Call) -> Result<v1::FileSpec> {
    let json = call.body(SPEC).await?;
    let content = json
        .get("Data")
        .map_or(Some(""), Value::as_str)
        .and_then(|text| BASE64_STANDARD.decode(text).ok());
    let content =
        Content(content.ok_or_else(|| ApiError::invalid("invalid Data: expected base64"))?);
    Ok((&FileSpec {
        name: json["Name"].string(),
        labels: json["Labels"].labels(),
        content,
        is_template: match json["Templating"]["Name"].text() {
            "" => false,
            FileSpec::TEMPLATE_DRIVER => true,
            other => {
                let text = format!("unsupported template driver {other:.80}: expected golang");
                return Err(ApiError::invalid(text));
            }
        },
    })
        .into())
}

fn number(kind: FileKind) -> i32 {
    v1::FileKind::from(kind).into()
}

pub(crate) fn shown(file: &StoredFile) -> Value {
    let data =
        (file.kind == FileKind::Config).then(|| BASE64_STANDARD.encode(&file.spec.content.0));
    let templating = file
        .spec
        .is_template
        .then(|| json!({"Name": FileSpec::TEMPLATE_DRIVER}));
    let spec = json!({"Name": file.spec.name, "Labels": file.spec.labels, "Data": data, "Templating": templating});
    json!({
        "ID": file.id,
        "Version": {"Index": file.version},
        "CreatedAt": file.created_at,
        "UpdatedAt": file.created_at,
        "Spec": sparse(spec),
    })
}
