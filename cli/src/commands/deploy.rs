//! `stack deploy`: turns what the Compose files describe into one deployment.
//!
//! ```text
//! files ─→ changes ─→ the leader accepts all or none ─→ verdict
//! ```
//!
//! This command only finds the changes and shows the result. `core::deployment` has the design.

mod files;
mod hidden;
mod images;
mod networks;
mod notes;
mod one_by_one;
pub(super) mod outcome;
pub(super) mod override_file;
mod preview;
pub(super) mod provenance;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Result, anyhow, bail, ensure};
use prost::Message;
use ring::rand::SystemRandom;
use swarmlet_compose::{Deployed, Stack, is_of};
use swarmlet_core::edit::Direction;
use swarmlet_core::model::{
    DeploymentId, ExpiryChange, MAX_SPEC_BYTES, NetworkSpec, Property, Provenance, Service,
    ServiceId, ServiceSpec, StackBuild,
};
use swarmlet_core::{data_warnings, deployment, openings, placeholders};
use swarmlet_proto::v1;
use swarmlet_proto::v1::planned_change::Change;
use swarmlet_proto::v1::update_service_request::Change as Asked;

use super::copies::{Purpose, require_external};
use super::guards::{self, check_opened_routes};
use super::{plan, warn};
use crate::args::{StackDeployArgs, WaitFlags};
use crate::client::{Client, ClientError, call, repeat};
use crate::progress;
use files::Files;

/// What a deployment asks for.
struct Changes<'a> {
    networks: Vec<v1::CreateNetworkRequest>,
    files: Files<'a>,
    pruned: Vec<Service>,
    services: Vec<Put>,
}

/// A service of the files.
struct Put {
    spec: ServiceSpec,
    images: Option<v1::ImageQuery>,
    /// `None` if it does not exist yet.
    id: Option<ServiceId>,
    allow_data_loss: bool,
}

/// Deploys a stack, and waits for the verdict.
///
/// # Errors
/// The cluster has refused the deployment, and nothing has changed; or the deployment has failed.
pub(super) async fn deploy(
    mut stack: Stack,
    deployed: &Deployed,
    args: &StackDeployArgs,
    began: Instant,
    client: &Client,
) -> Result<ExitCode> {
    if let Some(refusal) = stack.refusals.first() {
        bail!("{refusal}");
    }
    if stack.services.iter().any(|one| one.spec.is_triggered()) {
        super::job_runs::require_triggers(client).await?;
    }
    let mut own = provenance::of_command(began, args.message.as_deref(), client).await?;
    (own.commit, own.is_dirty) = provenance::commit(&stack.directory)
        .await
        .unwrap_or_default();
    let preview = preview::Preview::of(&stack.name, args.expires, client).await?;
    let expiry = preview.expiry;
    if super::image::origin::choose(&mut stack, preview.renames_builds, deployed, args, client)
        .await?
    {
        // The code that runs may be of another commit.
        (own.commit, own.is_dirty) = Default::default();
    }
    if preview.expires() {
        stack.rename_hosts();
    }
    let built_by = own.began_at.map(|began_at| StackBuild {
        stack: stack.name.clone(),
        began_at,
        is_preview: preview.expires(),
    });
    let built = super::image::stack::build(&mut stack, built_by.as_ref(), args, client).await?;
    preview::wait_for_name(&stack.name, client).await?;
    let changes = Changes::find(&stack, &built, args, client).await?;
    if args.plan.dry_run {
        require_external(&stack, Purpose::Plan, client).await?;
        let all = changes.all(changes.files.planned()).collect();
        return plan::show_stack(
            Some(plan::PlannedStack {
                name: stack.name.clone(),
                is_preview: preview.expires(),
                builds: !built.is_empty(),
                step: preview.step(&stack.name),
            }),
            all,
            &changes.told(),
            &args.plan,
            client,
        )
        .await;
    }
    require_external(&stack, Purpose::Deployment, client).await?;
    super::large_paths::send(&stack, client).await?;
    let id = new_id()?;
    let start = v1::DeploymentStart {
        rolls_back: args.rollback_on_failure,
        lifetime_ns: match expiry {
            ExpiryChange::Renew => None,
            ExpiryChange::After(lifetime) => u64::try_from(lifetime.as_nanos()).ok(),
            ExpiryChange::Lift => Some(0),
        },
        ..start(&own, &args.wait)
    };
    match send(&id, &stack.name, &changes, &start, client).await {
        Err(ClientError::Unsupported(_)) => return one_by_one::deploy(changes, args, client).await,
        sent => sent?,
    }
    provenance::check_message(&id, &own, client).await;
    preview::report(&stack.name, expiry);
    let names = changes.services.iter().map(|put| put.spec.name.as_str());
    outcome::follow(&id, &names.collect::<Vec<_>>(), &args.wait, client).await
}

/// Sends the changes in requests of limited size. The last one starts the deployment.
async fn send(
    id: &DeploymentId,
    stack: &str,
    changes: &Changes<'_>,
    start: &v1::DeploymentStart,
    client: &Client,
) -> Result<(), ClientError> {
    let parts = plan::in_parts(changes.all(changes.files.requests()));
    let last = parts.len() - 1;
    let (mut position, mut warnings) = (0, changes.told());
    for (number, changes) in parts.into_iter().enumerate() {
        let request = v1::DeployRequest {
            id: id.to_string(),
            stack: stack.to_owned(),
            position: u32::try_from(position).unwrap_or(u32::MAX),
            changes,
            start: (number == last).then(|| start.clone()),
        };
        let answer = repeat(async || call(client.control().deploy(request.clone())).await).await?;
        warn_once(answer.warnings, &mut warnings);
        position += request.changes.len();
    }
    Ok(())
}

/// # Errors
/// The system has no random numbers.
pub(super) fn new_id() -> Result<DeploymentId> {
    let bytes = ring::rand::generate::<[u8; 16]>(&SystemRandom::new());
    let bytes = bytes.map_err(|_| anyhow!("the system random number generator failed"))?;
    Ok(DeploymentId::from_random(u128::from_le_bytes(
        bytes.expose(),
    )))
}

/// Who starts a deployment, and how long it may wait.
pub(super) fn start(provenance: &Provenance, flags: &WaitFlags) -> v1::DeploymentStart {
    let mut names = ["SUDO_USER", "USER", "LOGNAME"].into_iter();
    let user = names.find_map(|name| std::env::var(name).ok().filter(|user| !user.is_empty()));
    let user = user.unwrap_or_else(|| match rustix::process::getuid() {
        uid if uid.is_root() => "root".to_owned(),
        uid => uid.as_raw().to_string(),
    });
    let system = rustix::system::uname();
    v1::DeploymentStart {
        user: format!("{user}@{}", system.nodename().to_string_lossy()),
        provenance: Some(provenance.into()),
        rolls_back: false,
        lifetime_ns: None,
        patience_ns: u64::try_from(progress::patience(flags).as_nanos()).unwrap_or(u64::MAX),
    }
}

impl<'a> Changes<'a> {
    /// Compares the files with the cluster, and prints what the user should know.
    async fn find(
        stack: &'a Stack,
        built: &BTreeSet<String>,
        args: &StackDeployArgs,
        client: &Client,
    ) -> Result<Self> {
        let networks = put_networks(stack, client).await?;
        let (existing, mut pruned) = services(stack, client).await?;
        let running = existing.values().map(|service| &service.spec);
        if let Some(error) = hidden::error(&stack.filled, running) {
            bail!("{error}");
        }
        let files = Files::compare(stack, client).await?;
        let services = images::resolve(stack, built, &existing, args, client).await?;
        // A leader of version 0.4 knows the placeholders for labels and platforms only as text.
        let may_refuse_placeholders =
            client.nodes().await?.iter().any(|(node, _)| {
                node.manager.is_some() && node.description.schema < Property::SCHEMA
            });
        let services = services.into_iter().map(|(mut spec, query)| {
            let old = existing.get(&spec.name);
            if let Some(old) = old.filter(|_| may_refuse_placeholders) {
                placeholders::keep_texts(&old.spec, &mut spec);
            }
            Put::new(spec, query, old, args)
        });
        let services: Vec<Put> = services.collect();
        services.iter().try_for_each(Put::check_size)?;
        for put in services.iter().filter(|_| !args.unguarded.allow_unguarded) {
            let old = existing.get(&put.spec.name);
            if let Some(loss) =
                old.and_then(|old| openings::undone_protection(&old.spec, &put.spec))
            {
                bail!(
                    "{loss}: write the same protection in the Compose file; to remove it, pass --allow-unguarded"
                );
            }
        }
        notes::print(stack, &existing, &args.plan);
        let running = existing.values().map(|service| &service.spec);
        let at_risk = hidden::warnings(stack, running, |name| files.brings_config(name));
        let running: Vec<_> = existing.values().map(|service| &service.spec).collect();
        let wanted: Vec<_> = services.iter().map(|put| &put.spec).collect();
        let lost = deployment::warnings(Direction::Forward, &running, &wanted);
        for warning in at_risk.into_iter().chain(lost) {
            eprintln!("warning: {warning}");
        }
        if !args.prune {
            for old in pruned.drain(..) {
                eprintln!("warning: {}", notes::left_over(stack, &old.spec.name));
            }
        }
        let is_pruned = |service: &Service| pruned.iter().any(|old| old.id == service.id);
        let all = guards::services(client).await;
        check_opened_routes(&all, &wanted, is_pruned, &args.unguarded)?;
        Ok(Self {
            networks,
            files,
            pruned,
            services,
        })
    }

    /// The leader's warnings that the translation has printed already, with their places in the files.
    fn told(&self) -> BTreeSet<String> {
        let specs = self.services.iter().map(|put| &put.spec);
        specs.filter_map(data_warnings::two_writers).collect()
    }

    /// What the services depend on. A renamed service gets the ports and volumes of the one that is pruned.
    fn before_services(&self, files: impl Iterator<Item = Change>) -> impl Iterator<Item = Change> {
        let networks = self.networks.iter().cloned().map(Change::CreateNetwork);
        let pruned = self.pruned.iter().map(removal).map(Change::RemoveService);
        networks.chain(files).chain(pruned)
    }

    /// All changes in their order, with these requests for the files that have changed.
    fn all(&self, files: impl Iterator<Item = Change>) -> impl Iterator<Item = Change> {
        let services = self.services.iter().map(Put::request);
        self.before_services(files)
            .chain(services)
            .chain(self.files.removed())
    }
}

impl Put {
    fn new(
        mut spec: ServiceSpec,
        images: Option<v1::ImageQuery>,
        old: Option<&Service>,
        args: &StackDeployArgs,
    ) -> Self {
        if let Some(old) = old {
            // Earlier `service update --force` commands do not count as a change of the file.
            spec.task.force_update = old.spec.task.force_update;
        }
        let id = old.map(|old| old.id.clone());
        Self {
            spec,
            images,
            id,
            allow_data_loss: args.data_loss.allow_data_loss,
        }
    }

    /// A manager refuses a larger request unread, so it cannot name the service.
    fn check_size(&self) -> Result<()> {
        let bytes = self.creation().encoded_len();
        ensure!(
            bytes <= MAX_SPEC_BYTES,
            "service {} has {bytes} bytes, but the limit is {MAX_SPEC_BYTES}: move large values into mounted files",
            self.spec.name
        );
        Ok(())
    }

    fn request(&self) -> Change {
        let Some(id) = &self.id else {
            return Change::CreateService(self.creation());
        };
        Change::UpdateService(v1::UpdateServiceRequest {
            id: id.to_string(),
            change: Some(Asked::Spec((&self.spec).into())),
            allow_data_loss: self.allow_data_loss,
            images: self.images.clone(),
            ..v1::UpdateServiceRequest::default()
        })
    }

    fn creation(&self) -> v1::CreateServiceRequest {
        v1::CreateServiceRequest {
            spec: Some((&self.spec).into()),
            images: self.images.clone(),
            allow_data_loss: self.allow_data_loss,
        }
    }
}

fn removal(service: &Service) -> v1::RemoveServiceRequest {
    let id = service.id.to_string();
    v1::RemoveServiceRequest {
        id,
        allow_unguarded: false,
    }
}

/// The requests for the networks that do not exist yet, or get another `forward`.
async fn put_networks(stack: &Stack, client: &Client) -> Result<Vec<v1::CreateNetworkRequest>> {
    let existing = client.networks(None).await?;
    let existing: Vec<_> = existing.iter().map(|one| &one.spec).collect();
    let mut wanted = stack.networks.clone();
    for spec in wanted
        .iter_mut()
        .filter(|it| !stack.with_forward.contains(&it.name))
    {
        spec.forward = swarmlet_core::networks::unstated_forward(
            existing.iter().copied().find(|it| it.name == spec.name),
        );
    }
    let compared = networks::compare(&wanted, &existing)?;
    for warning in &compared.warnings {
        eprintln!("warning: {warning}");
    }
    let request = |spec: &NetworkSpec| v1::CreateNetworkRequest {
        spec: Some(spec.into()),
    };
    Ok(compared.put.iter().map(request).collect())
}

/// The services of the cluster that have names in the files, and those of this stack that the files no longer have.
async fn services(
    stack: &Stack,
    client: &Client,
) -> Result<(BTreeMap<String, Service>, Vec<Service>)> {
    let (mut existing, mut unused) = (BTreeMap::new(), Vec::new());
    for service in client.services().await? {
        let name = service.spec.name.clone();
        let is_own = is_of(&service.spec.labels, &stack.name);
        let is_named = stack.services.iter().any(|one| one.spec.name == name);
        match (is_named, is_own) {
            (true, true) => {
                existing.insert(name, service);
            }
            (true, false) => bail!(
                "service {name} already exists and is not part of stack {}: rename one of them",
                stack.name
            ),
            (false, true) if !stack.inactive.contains(&name) => unused.push(service),
            (false, _) => {}
        }
    }
    Ok((existing, unused))
}

/// Prints each warning once: many services have the same image.
fn warn_once(warnings: Vec<String>, known: &mut BTreeSet<String>) {
    let new = warnings
        .into_iter()
        .filter(|text| known.insert(text.clone()));
    warn(&new.collect::<Vec<_>>());
}
