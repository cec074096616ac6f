//! The service `LocalBackups`: backs up the cluster, and restores it in place or on this new host.
//!
//! `manager/src/cluster_backup/mod.rs` has the design.

use std::sync::Arc;

use swarmlet_core::model::{InvalidAvailability, InvalidLocation, Location};
use swarmlet_core::operations::members::MemberVolumes;
use swarmlet_core::restore::{lost_volumes, newer_secrets};
use swarmlet_core::volumes::is_mounted;
use swarmlet_manager::{Backup, BackupSource, Manager, RestoreMode, check_confirmed};
use swarmlet_proto::token::ca_digest;
use swarmlet_proto::v1::local_backups_server::{LocalBackups, LocalBackupsServer};
use swarmlet_proto::{ANSWER_LIMIT_BYTES, v1};
use tonic::{Request, Response, Status};

use crate::daemon::Daemon;
use crate::gate;
use crate::node::{InitOptions, Origin};

const NO_KEY: &str = "this host is not in a cluster, so the restore needs the backup key: pass the key with \
    --key-file, or set SWARMLET_BACKUP_KEY";

const NOT_A_DRILL: &str = "--drill needs a host that is not in a cluster, so nothing was restored: run the command on a \
    spare host";

const IS_A_DRILL: &str = "this host runs a drill, so nothing was restored: to restore within the drill, add --drill; for a \
    real restore, first end the drill with `swarmlet leave --force`";

const OF_A_DRILL: &str = "this is the backup of a drill, so nothing was restored: add --drill, or specify a backup of the \
    real cluster";

pub(crate) struct BackupsService(Arc<Daemon>);

pub(crate) fn server(daemon: Arc<Daemon>) -> LocalBackupsServer<BackupsService> {
    LocalBackupsServer::new(BackupsService(daemon)).max_decoding_message_size(ANSWER_LIMIT_BYTES)
}

#[tonic::async_trait]
impl LocalBackups for BackupsService {
    async fn show_backup_key(
        &self,
        request: Request<v1::ShowBackupKeyRequest>,
    ) -> Result<Response<v1::ShowBackupKeyResponse>, Status> {
        let manager = manager(&self.0).await?;
        let key = manager.show_backup_key(request.into_inner()).await?;
        let key = key.unwrap_or_default();
        Ok(Response::new(v1::ShowBackupKeyResponse { key }))
    }

    async fn draw_backup_key(
        &self,
        _: Request<v1::DrawBackupKeyRequest>,
    ) -> Result<Response<v1::BackupKey>, Status> {
        let key = manager(&self.0).await?.draw_backup_key().await?;
        Ok(Response::new((&key).into()))
    }

    async fn use_backup_key(
        &self,
        request: Request<v1::BackupKey>,
    ) -> Result<Response<v1::UseBackupKeyResponse>, Status> {
        let key = request.into_inner().try_into()?;
        manager(&self.0).await?.use_backup_key(key).await?;
        Ok(Response::new(v1::UseBackupKeyResponse {}))
    }

    async fn save_cluster(
        &self,
        request: Request<v1::SaveClusterRequest>,
    ) -> Result<Response<v1::SaveClusterResponse>, Status> {
        let bucket = location(&request.get_ref().location)?;
        if bucket.as_ref().is_some_and(|given| !given.is_bucket()) {
            return Err(Status::invalid_argument("the client writes files itself"));
        }
        Ok(Response::new(manager(&self.0).await?.save(bucket).await?))
    }

    async fn restore_cluster(
        &self,
        request: Request<v1::RestoreClusterRequest>,
    ) -> Result<Response<v1::RestoreClusterResponse>, Status> {
        // Runs in a separate task, so that a disconnected command line does not leave a half-created node.
        let restored = tokio::spawn(restore(self.0.clone(), request.into_inner())).await;
        let failed = |error| Status::internal(format!("the daemon failed: {error}"));
        Ok(Response::new(restored.map_err(failed)??))
    }

    async fn list_returning(
        &self,
        _: Request<v1::ListReturningRequest>,
    ) -> Result<Response<v1::ListReturningResponse>, Status> {
        Ok(Response::new(manager(&self.0).await?.returning()))
    }
}

async fn restore(
    daemon: Arc<Daemon>,
    mut request: v1::RestoreClusterRequest,
) -> Result<v1::RestoreClusterResponse, Status> {
    let source = match location(&request.location)? {
        Some(location) => BackupSource::Stored(location),
        None => BackupSource::Sealed(std::mem::take(&mut request.sealed)),
    };
    let mode = match (request.dry_run, request.confirmed.take()) {
        (true, _) => RestoreMode::DryRun,
        (false, Some(confirmed)) => RestoreMode::Confirmed(Box::new(confirmed)),
        (false, None) => RestoreMode::Unasked,
    };
    let is_new_host = daemon.settled().await?.is_none();
    if is_new_host {
        return on_new_host(&daemon, source, mode, request).await;
    }
    if !request.root_digest.is_empty() {
        // An unattended restore must never take a running cluster back.
        return Err(Status::failed_precondition(crate::daemon::ACTIVE));
    }
    // Below Raft's files, so that it is removed together with the manager's other copies of the state.
    let keep_in = daemon.layout.root().join("raft").join("replaced");
    let manager = manager(&daemon).await?;
    let is_drill = manager.state().is_drill();
    if request.is_drill != is_drill {
        let refusal = if is_drill { IS_A_DRILL } else { NOT_A_DRILL };
        return Err(Status::failed_precondition(refusal));
    }
    manager
        .restore(source, mode, &request.sent_blobs, &keep_in)
        .await
}

async fn on_new_host(
    daemon: &Daemon,
    source: BackupSource,
    mode: RestoreMode,
    request: v1::RestoreClusterRequest,
) -> Result<v1::RestoreClusterResponse, Status> {
    if request.key.is_empty() {
        return Err(Status::failed_precondition(NO_KEY));
    }
    daemon.refuse_earlier_nodes().await?;
    let mut backup = Backup::open(source, &request.key).await?;
    let root = backup.state.cluster().map(|it| &it.root_ca.certificate);
    let is_wanted = root.is_some_and(|root| ca_digest(root)[..] == request.root_digest[..]);
    if !request.root_digest.is_empty() && !is_wanted {
        return Err(Status::failed_precondition(
            "the backup key decrypts a backup of a different cluster, not of the lost cluster: store the lost \
             cluster's backup key; or, to restore the other cluster, use `swarmlet cluster restore`",
        ));
    }
    if request.is_drill {
        backup.is_drill = true;
    } else if backup.is_drill {
        return Err(Status::failed_precondition(OF_A_DRILL));
    } else {
        backup.refuse_running_cluster().await?;
    }
    let mut answer = describe(&backup);
    let supply = backup.supply(&backup.state, &request.sent_blobs).await?;
    answer.changes.extend(supply.on_new_host(&mut backup.state));
    match mode {
        RestoreMode::DryRun => return Ok(answer),
        RestoreMode::Confirmed(confirmed) => check_confirmed(&answer, &confirmed)?,
        RestoreMode::Unasked => {}
    }
    let host = request.host.unwrap_or_default();
    let invalid = |error: InvalidAvailability| Status::invalid_argument(error.to_string());
    let spec = backup.state.cluster().map(|cluster| cluster.spec.clone());
    let options = InitOptions {
        advertise: host.advertise_addr,
        availability: host.availability.parse().map_err(invalid)?,
        spec: spec.unwrap_or_default(),
        origin: Some(Box::new(Origin {
            backup,
            instance: request.instance.map(|id| (id, request.zone)),
        })),
    };
    let host = Some(daemon.init(options).await?);
    Ok(v1::RestoreClusterResponse { host, ..answer })
}

/// What a restore on a new host does.
fn describe(backup: &Backup) -> v1::RestoreClusterResponse {
    let (state, returning) = (&backup.state, backup.returning_volumes());
    let services = state
        .services()
        .filter(|service| !service.removing && service.spec.one_off.is_none());
    let services = services.map(|service| format!("restore service {}", service.spec.name));
    let mut changes: Vec<String> = services.collect();
    changes.sort();
    let names = Vec::from_iter(returning.iter().map(|(name, _)| name.clone()));
    let lost = lost_volumes(state, &names);
    let unless = |host: &str| {
        let clause = (!backup.is_drill).then(|| format!(", unless {host} reconnects"));
        clause.unwrap_or_default()
    };
    for volume in state.volumes().filter(|volume| !volume.is_per_node) {
        let (name, host) = (&volume.name, &volume.hostname);
        if let Some(database) = MemberVolumes::emptied_with(state, name)
            && lost.iter().any(|lost| lost.name == *name)
        {
            let unless = unless(&format!("a member of {}", database.service.spec.name));
            changes.push(format!("start with an empty volume {name}{unless}"));
            continue;
        }
        changes.push(match returning.iter().find(|(saved, _)| saved == name) {
            Some((_, time)) => {
                let other = backup
                    .manual
                    .get(name)
                    .map(|it| format!("; {it}"))
                    .unwrap_or_default();
                let wal = if swarmlet_core::wal::status(state, name).is_some() {
                    " and its later WAL"
                } else {
                    ""
                };
                format!(
                    "restore volume {name} from its backup of {time}{wal}{}{other}",
                    unless(host)
                )
            }
            None if lost.iter().any(|lost| lost.name == *name) => {
                format!("start with an empty volume {name}{}", unless(host))
            }
            None if backup.is_drill && is_mounted(state, name) => format!(
                "start with an empty volume {name}; to fill it from a backup, run `swarmlet volume restore {name}`"
            ),
            None => {
                let why = backup.manual.get(name);
                let why = why.map_or("this backup does not contain its data", String::as_str);
                format!("wait for volume {name} on {host}: {why}")
            }
        });
    }
    changes.extend(returning.iter().filter_map(|(name, time)| {
        let service = &MemberVolumes::of(state, name)?.service.spec.name;
        let other = backup
            .manual
            .get(name)
            .map(|remark| format!("; {remark}"))
            .unwrap_or_default();
        let wal = swarmlet_core::wal::status(state, name).map_or("", |_| " and its later WAL");
        Some(format!(
            "load the dump of {time}{wal} into the empty service {service}{other}"
        ))
    }));
    for (name, time) in &returning {
        changes.extend(newer_secrets(state, name, *time));
    }
    v1::RestoreClusterResponse {
        changes,
        is_new_host: true,
        is_drill: backup.is_drill,
        volumes: names,
        ..backup.summary()
    }
}

/// The node's manager, or the reason why it has none.
async fn manager(daemon: &Daemon) -> Result<Manager, Status> {
    let phase = daemon.views.settled(gate::SETTLE_WAIT).await;
    gate::manager(&phase)?;
    let manager = phase.active().and_then(|active| active.manager.clone());
    manager.ok_or_else(|| Status::failed_precondition(gate::WORKER))
}

fn location(text: &str) -> Result<Option<Location>, Status> {
    let invalid = |error: InvalidLocation| Status::invalid_argument(error.to_string());
    let given = Some(text).filter(|text| !text.is_empty());
    given.map(str::parse).transpose().map_err(invalid)
}
