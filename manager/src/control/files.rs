//! Requests about secrets and configs.

use tonic::Status;

use swarmlet_core::command::Command;
use swarmlet_core::model::{AwsSecret, Content, FileId, FileKind, FileSpec, StoredFile, Version};
use swarmlet_core::state::State;
use swarmlet_core::{placeholders, plan};
use swarmlet_proto::v1;

use super::{ControlService, required, resolve};
use crate::{aws, random, status};

impl ControlService {
    /// Creates a secret or a config.
    pub(super) async fn put_file(
        &self,
        request: v1::CreateFileRequest,
    ) -> Result<v1::CreateFileResponse, Status> {
        let kind = kind(request.kind())?;
        let spec = complete(kind, request.spec).await?;
        let state = self.current().await?;
        placeholders::admit_file(&state, &spec).map_err(|error| status::of_feature(&error))?;
        // Nothing is written for an equal content, because a stack has many files, and most deployments change none.
        let current = state.file_named(kind, &spec.name);
        let same = current.filter(|file| file.spec.has_content_of(&spec));
        let changed = same.is_none_or(|file| file.spec != spec);
        if request.dry_run || (request.replace && !changed) {
            return Ok(v1::CreateFileResponse {
                id: same.map_or_else(String::new, |file| file.id.to_string()),
                version: state.version().0,
                changed,
            });
        }
        let name = spec.name.clone();
        let id = FileId::from_random(random::bits().map_err(status::of_randomness)?);
        let command = Command::CreateFile {
            id: id.clone(),
            kind,
            spec,
            replace: request.replace,
        };
        let version = self.propose(command).await?.0;
        let state = self.raft.state();
        let current = state.file_named(kind, &name).map(|file| &file.id);
        Ok(v1::CreateFileResponse {
            id: current.unwrap_or(&id).to_string(),
            version,
            changed,
        })
    }
}

/// Validates a file of a request, and reads its value if AWS has that.
pub(super) async fn complete(
    kind: FileKind,
    spec: Option<v1::FileSpec>,
) -> Result<FileSpec, Status> {
    let mut spec: FileSpec = required(spec, "spec")?.try_into()?;
    if let Some(text) = spec.unread_source().filter(|_| kind == FileKind::Secret) {
        let source = AwsSecret::parse(text).map_err(|error| status::of_spec(&error))?;
        let (client, _) = aws::client(&format!(
            "reading secret {} from AWS (--aws, x-aws)",
            spec.name
        ))?;
        let value = client.secret(source, spec.labels.get(AwsSecret::KEY).map(String::as_str));
        let failed = |error| {
            let advice = match error {
                swarmlet_aws::AwsError::Denied { .. } => {
                    "; in the template, add it to secret_arns, and its key to secret_key_arns"
                }
                _ => "",
            };
            Status::failed_precondition(format!(
                "the leader cannot read secret {} from {text}: {error}{advice}",
                spec.name
            ))
        };
        spec.content = Content(
            aws::in_time("the store of secrets", async {
                value.await.map_err(failed)
            })
            .await?,
        );
    }
    spec.validate(kind)
        .map_err(|error| status::of_spec(&error))?;
    Ok(spec)
}

/// The command that replaces the labels of a file.
pub(super) fn labelling(state: &State, request: v1::UpdateFileRequest) -> Result<Command, Status> {
    let file = resolve::file(state, kind(request.kind())?, &request.id)?;
    let FileSpec {
        name,
        labels,
        content,
        is_template,
    } = required(request.spec, "spec")?.try_into()?;
    if (&name, is_template) != (&file.spec.name, file.spec.is_template)
        || !(content.0.is_empty() || content == file.spec.content)
    {
        // Docker's text.
        return Err(Status::invalid_argument(
            "only updates to Labels are allowed",
        ));
    }
    Ok(Command::LabelFile {
        id: file.id.clone(),
        expected: Version(request.expected),
        labels,
    })
}

/// The command that removes a file, at once or once no service can return to it.
pub(super) fn removal(state: &State, request: &v1::RemoveFileRequest) -> Result<Command, Status> {
    let id = resolve::file(state, kind(request.kind())?, &request.id)?
        .id
        .clone();
    Ok(match request.once_unused {
        true => Command::RetireFile { id },
        false => Command::RemoveFile { id },
    })
}

/// The kind that a request names.
pub(super) fn kind(kind: v1::FileKind) -> Result<FileKind, Status> {
    match kind {
        v1::FileKind::Secret => Ok(FileKind::Secret),
        v1::FileKind::Config => Ok(FileKind::Config),
        v1::FileKind::Unspecified => Err(Status::invalid_argument("the request has no known kind")),
    }
}

/// The form in which clients see a file: a secret has no content, and neither has a config in a list.
pub(super) fn shown(file: &StoredFile) -> v1::StoredFile {
    let shown = StoredFile {
        id: file.id.clone(),
        spec: FileSpec {
            name: file.spec.name.clone(),
            labels: file.spec.labels.clone(),
            content: Content::default(),
            is_template: file.spec.is_template,
        },
        ..*file
    };
    (&shown).into()
}

/// The answer to a request for one file or for all of a kind.
pub(super) fn list(
    state: &State,
    kind: FileKind,
    name: Option<&String>,
) -> Result<Vec<v1::StoredFile>, Status> {
    let Some(name) = name else {
        let files = state.files().filter(|file| file.kind == kind);
        return Ok(files.map(shown).collect());
    };
    let file = resolve::file(state, kind, name)?;
    Ok(vec![match kind {
        FileKind::Secret => shown(file),
        FileKind::Config => file.into(),
    }])
}

/// A planned change. The client sends no content, so that a plan of many files is a small request: it has asked before
/// whether the content differs, and validated its size.
pub(super) fn planned(request: v1::CreateFileRequest) -> Result<plan::Change, Status> {
    let kind = kind(request.kind())?;
    let bytes = usize::try_from(request.planned_bytes).unwrap_or(usize::MAX);
    let mut spec: FileSpec = required(request.spec, "spec")?.try_into()?;
    // A secret cannot be empty.
    spec.content = Content(vec![0]);
    spec.validate(kind)
        .map_err(|error| status::of_spec(&error))?;
    Ok(plan::Change::CreateFile {
        kind,
        spec,
        bytes: bytes.min(kind.max_bytes()),
    })
}

#[cfg(test)]
mod tests;
