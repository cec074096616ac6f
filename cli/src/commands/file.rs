//! `secret create/ls/inspect/rm`, and the same for `config`.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::Path;

use anyhow::{Context, Result, bail};
use swarmlet_core::model::{AwsSecret, Content, FileKind, FileSpec};
use swarmlet_docker_api::View;
use swarmlet_proto::clock::now;
use swarmlet_proto::v1;

use super::{Failures, check_filters, label_matches, passes, print_inspected};
use crate::args::{
    ConfigCommand, FileCreateArgs, FileInspectArgs, FileLsArgs, FileRmArgs, SecretCommand,
};
use crate::client::{Client, call};
use crate::output::{InspectedFile, Style, file_rows, list, print};

/// Runs a `secret` command.
///
/// # Errors
/// An error for the user.
pub(crate) async fn secret(command: SecretCommand, client: &Client) -> Result<()> {
    let kind = FileKind::Secret;
    match command {
        SecretCommand::Create(mut args) => {
            let Some(source) = args.aws else {
                return create(kind, args.common, client).await;
            };
            let labels = &mut args.common.label;
            labels.push((AwsSecret::SOURCE.to_owned(), source));
            labels.extend(args.key.map(|key| (AwsSecret::KEY.to_owned(), key)));
            store(kind, args.common, Vec::new(), client).await
        }
        SecretCommand::Ls(args) => ls(kind, &args, client).await,
        SecretCommand::Inspect(args) => inspect(kind, &args, client).await,
        SecretCommand::Rm(args) => rm(kind, &args, client).await,
    }
}

/// Runs a `config` command.
///
/// # Errors
/// An error for the user.
pub(crate) async fn config(command: ConfigCommand, client: &Client) -> Result<()> {
    let kind = FileKind::Config;
    match command {
        ConfigCommand::Create(args) => create(kind, args, client).await,
        ConfigCommand::Ls(args) => ls(kind, &args, client).await,
        ConfigCommand::Inspect(args) => inspect(kind, &args, client).await,
        ConfigCommand::Rm(args) => rm(kind, &args, client).await,
    }
}

async fn create(kind: FileKind, args: FileCreateArgs, client: &Client) -> Result<()> {
    let content = content(kind, args.file.as_deref())?;
    store(kind, args, content, client).await
}

async fn store(
    kind: FileKind,
    args: FileCreateArgs,
    content: Vec<u8>,
    client: &Client,
) -> Result<()> {
    let spec = FileSpec {
        content: Content(content),
        is_template: args.template_driver.is_some(),
        name: args.name,
        labels: args.label.into_iter().collect(),
    };
    spec.validate(kind)?;
    let request = v1::CreateFileRequest {
        kind: v1::FileKind::from(kind).into(),
        spec: Some((&spec).into()),
        ..v1::CreateFileRequest::default()
    };
    let answer = call(client.control().create_file(request)).await?;
    print(&format!("{}\n", answer.id))?;
    Ok(())
}

/// Reads the value: at most one byte more than allowed, so that a wrong file does not fill the memory.
fn content(kind: FileKind, file: Option<&Path>) -> Result<Vec<u8>> {
    let limit = kind.max_bytes() as u64 + 1;
    let mut content = Vec::new();
    match file.filter(|path| *path != Path::new("-")) {
        Some(path) => {
            let read = File::open(path).and_then(|file| file.take(limit).read_to_end(&mut content));
            read.with_context(|| format!("cannot read {}", path.display()))?;
        }
        None if file.is_none() && io::stdin().is_terminal() => {
            bail!("no value was provided: specify a file, or - to type the value")
        }
        None => {
            let read = io::stdin().lock().take(limit).read_to_end(&mut content);
            read.context("cannot read standard input")?;
        }
    }
    Ok(content)
}

async fn ls(kind: FileKind, args: &FileLsArgs, client: &Client) -> Result<()> {
    check_filters(&args.filter, &["id", "name", "label"])?;
    let mut files = client.files(kind, None).await?;
    files.retain(|file| {
        passes(&args.filter, |key, value| match key {
            "id" => file.id.as_str().starts_with(value),
            "name" => file.spec.name.contains(value),
            _ => label_matches(&file.spec.labels, value),
        })
    });
    let rows = file_rows(&files, &client.services().await?, now());
    print(&list(&rows, Style::of(&args.printed))?)?;
    Ok(())
}

async fn inspect(kind: FileKind, args: &FileInspectArgs, client: &Client) -> Result<()> {
    let mut found = Vec::new();
    let mut failures = Failures::default();
    for name in &args.names {
        match client.files(kind, Some(name.clone())).await {
            Ok(files) => found.extend(files),
            Err(error) => failures.note(&error),
        }
    }
    let views = found.iter().map(View::of_file).collect();
    let found: Vec<_> = found.into_iter().map(InspectedFile::from).collect();
    print_inspected(&found, views, &args.printed)?;
    failures.result()
}

async fn rm(kind: FileKind, args: &FileRmArgs, client: &Client) -> Result<()> {
    let mut failures = Failures::default();
    for name in &args.names {
        match client.remove_file(kind, name).await {
            Ok(()) => print(&format!("{name}\n"))?,
            Err(error) => failures.note(&error),
        }
    }
    failures.result()
}
