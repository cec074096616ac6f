//! The secrets and configs of a stack.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use swarmlet_compose::{Stack, is_of};
use swarmlet_core::model::{Content, FileKind, FileSpec, StoredFile};
use swarmlet_proto::clock::now;
use swarmlet_proto::server_certificate::check_port_secret;
use swarmlet_proto::v1;
use swarmlet_proto::v1::planned_change::Change;

use super::outcome::report;
use crate::client::{Client, call};

/// What a deployment changes.
pub(super) struct Files<'a> {
    changed: Vec<Changed<'a>>,
    /// Files of the stack that it no longer has.
    unused: Vec<StoredFile>,
}

/// A new file, or one with another content or other labels.
struct Changed<'a> {
    kind: FileKind,
    spec: &'a FileSpec,
    is_new: bool,
    /// Other labels alone make no other version, and affect no service.
    is_other_content: bool,
}

impl<'a> Files<'a> {
    /// Compares the secrets and configs of the stack with those of the cluster.
    ///
    /// # Errors
    /// A service uses a file that does not exist, or a name belongs to somebody else.
    pub(super) async fn compare(stack: &'a Stack, client: &Client) -> Result<Self> {
        let mut known = Vec::new();
        for kind in FileKind::ALL {
            known.extend(client.files(kind, None).await?);
        }
        known.retain(|file| !file.replaced);
        check(stack, &known)?;
        let mut changed = Vec::new();
        for (kind, spec) in own(stack) {
            // The managers compare the contents.
            let mut request = request(kind, spec);
            request.dry_run = true;
            let answer = call(client.control().create_file(request)).await?;
            if answer.changed {
                // A plan has no contents, so the managers cannot check them there.
                if kind == FileKind::Secret && spec.unread_source().is_none() {
                    for service in &stack.services {
                        check_port_secret(&service.spec, spec, now())?;
                    }
                }
                changed.push(Changed {
                    kind,
                    spec,
                    is_new: !known.iter().any(|file| is(file, kind, &spec.name)),
                    is_other_content: answer.id.is_empty(),
                });
            }
        }
        known.retain(|file| {
            let is_own = own(stack).any(|(kind, spec)| is(file, kind, &spec.name));
            !is_own && is_of(&file.spec.labels, &stack.name)
        });
        Ok(Self {
            changed,
            unused: known,
        })
    }

    /// Whether the deployment brings this config with a content that the cluster does not have.
    pub(super) fn brings_config(&self, name: &str) -> bool {
        let mut changed = self.changed.iter().filter(|file| file.is_other_content);
        changed.any(|file| file.kind == FileKind::Config && file.spec.name == name)
    }

    /// The files to create, for a plan: without their contents.
    pub(super) fn planned(&self) -> impl Iterator<Item = Change> {
        let changed = self.changed.iter().filter(|file| file.is_other_content);
        changed.map(|file| {
            let spec = FileSpec {
                content: Content::default(),
                ..file.spec.clone()
            };
            Change::CreateFile(v1::CreateFileRequest {
                planned_bytes: file.spec.content.0.len() as u64,
                ..request(file.kind, &spec)
            })
        })
    }

    /// The files to create or to replace.
    pub(super) fn requests(&self) -> impl Iterator<Item = Change> {
        let changed = self.changed.iter();
        changed.map(|file| Change::CreateFile(request(file.kind, file.spec)))
    }

    /// The files to remove. The managers keep those that a service uses.
    pub(super) fn removed(&self) -> impl Iterator<Item = Change> {
        self.unused.iter().map(removal).map(Change::RemoveFile)
    }

    /// Creates what is new, and replaces what has changed.
    pub(super) async fn create(&self, client: &Client) -> Result<()> {
        for file in &self.changed {
            let request = request(file.kind, file.spec);
            if call(client.control().create_file(request)).await?.changed {
                let done = if file.is_new { "created" } else { "updated" };
                report(file.kind.name(), &file.spec.name, &done)?;
            }
        }
        Ok(())
    }

    /// Removes what the stack no longer has.
    pub(super) async fn remove(&self, client: &Client) -> Result<()> {
        for file in &self.unused {
            if call(client.control().remove_file(removal(file)))
                .await?
                .changed
            {
                report(file.kind.name(), &file.spec.name, &"removed")?;
            }
        }
        Ok(())
    }
}

/// Checks that the services find all secrets and configs that they use, and that no name belongs to somebody else.
fn check(stack: &Stack, known: &[StoredFile]) -> Result<()> {
    for (kind, FileSpec { name, .. }) in own(stack) {
        let found = known.iter().find(|file| is(file, kind, name));
        if found.is_some_and(|file| !is_of(&file.spec.labels, &stack.name)) {
            bail!(
                "{kind} {name} already exists and is not part of stack {}: rename one of them",
                stack.name
            );
        }
    }
    let files = stack
        .services
        .iter()
        .flat_map(|service| service.spec.files());
    let used: BTreeSet<(FileKind, &str)> = files.map(|(kind, name, _)| (kind, name)).collect();
    for (kind, name) in used {
        let is_own = own(stack).any(|(own, spec)| own == kind && spec.name == name);
        if !is_own && !known.iter().any(|file| is(file, kind, name)) {
            bail!("{kind} {name} not found: create it with `swarmlet {kind} create {name} FILE`");
        }
    }
    Ok(())
}

/// The secrets and configs that the stack has.
fn own(stack: &Stack) -> impl Iterator<Item = (FileKind, &FileSpec)> {
    let secrets = stack.secrets.iter().map(|spec| (FileKind::Secret, spec));
    secrets.chain(stack.configs.iter().map(|spec| (FileKind::Config, spec)))
}

fn is(file: &StoredFile, kind: FileKind, name: &str) -> bool {
    file.kind == kind && file.spec.name == name
}

fn request(kind: FileKind, spec: &FileSpec) -> v1::CreateFileRequest {
    v1::CreateFileRequest {
        kind: v1::FileKind::from(kind).into(),
        spec: Some(spec.into()),
        replace: true,
        ..v1::CreateFileRequest::default()
    }
}

fn removal(file: &StoredFile) -> v1::RemoveFileRequest {
    v1::RemoveFileRequest {
        kind: v1::FileKind::from(file.kind).into(),
        id: file.id.to_string(),
        once_unused: true,
    }
}
