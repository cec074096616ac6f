//! The file `imagedefinitions.json` of AWS CodePipeline.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::args::ServiceUpdateArgs;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Definition {
    name: String,
    image_uri: String,
}

/// The services that `service update` changes, in order, each with its new image if it gets one.
pub(crate) fn updates(args: &ServiceUpdateArgs) -> Result<Vec<(String, Option<String>)>> {
    let Some(path) = &args.image_definitions else {
        return Ok(Vec::from_iter(
            args.service
                .clone()
                .map(|service| (service, args.image.clone())),
        ));
    };
    let bytes = fs::File::open(path)
        .and_then(crate::small_file::bytes)
        .with_context(|| format!("cannot read {}", path.display()))?;
    let invalid = format!(
        r#"invalid file {}: expected [{{"name": "SERVICE", "imageUri": "IMAGE"}}]"#,
        path.display()
    );
    let definitions: Vec<Definition> = serde_json::from_slice(&bytes).context(invalid.clone())?;
    ensure!(!definitions.is_empty(), invalid);
    Ok(definitions
        .into_iter()
        .map(|one| (one.name, Some(one.image_uri)))
        .collect())
}
