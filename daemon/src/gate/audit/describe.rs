//! Names a call and its object, in the words of the command line. It takes no other text from a request, because viewers
//! read the result.

use prost::Message;
use swarmlet_core::model::{NodeId, NodeSpec};
use swarmlet_core::state::State;
use swarmlet_proto::rpc::Rpc;
use swarmlet_proto::v1::{self, exec_input, update_service_request::Change};

pub(super) const FORWARD: &str = "forward";

/// The longest name of an image.
const MAX_OBJECT: usize = 255;

/// `None` for a dry run, and for a step before the call that makes the change. A call without an entry has the name of its
/// RPC.
pub(super) fn describe(rpc: &Rpc, message: &[u8], state: &State) -> Option<(String, String)> {
    let name = |id: String| name(state, &id).unwrap_or(id);
    let file = |kind, verb| {
        format!(
            "{} {verb}",
            if kind == v1::FileKind::Config {
                "config"
            } else {
                "secret"
            }
        )
    };
    let (call, object) = match rpc.name {
        "Images/OfferBlobs"
        | "BlobData/Upload"
        | "Control/RequireVolumes"
        | "LocalBackups/DrawBackupKey" => return None,
        "Control/Deploy" => {
            let it: v1::DeployRequest = read(message);
            it.start.map(|_| ("stack deploy".to_owned(), it.stack))?
        }
        "Control/DeleteStack" => {
            let id = read::<v1::DeleteStackRequest>(message).id;
            let name = swarmlet_core::stacks::find(state, &id).map(|stack| stack.name.clone());
            ("stack rm --volumes".to_owned(), name.unwrap_or(id))
        }
        "BackupSchedules/RemoveBackupSet" => removed_set(&read(message))?,
        "Control/UpdateService" => {
            let it: v1::UpdateServiceRequest = read(message);
            match it.change {
                Some(Change::Replicas(count)) => (
                    "service scale".to_owned(),
                    format!("{}={count}", name(it.id)),
                ),
                _ => ("service update".to_owned(), it.id),
            }
        }
        "Control/UpdateNode" => {
            let it: v1::UpdateNodeRequest = read(message);
            (
                node_update(&it, state).unwrap_or_else(|| "node update".to_owned()),
                it.id,
            )
        }
        "Control/CreateFile" => {
            let it: v1::CreateFileRequest = read(message);
            (!it.dry_run).then(|| (file(it.kind(), "create"), it.spec.unwrap_or_default().name))?
        }
        "Control/UpdateFile" => {
            let it: v1::UpdateFileRequest = read(message);
            (file(it.kind(), "update"), it.id)
        }
        "Control/RemoveFile" => {
            let it: v1::RemoveFileRequest = read(message);
            (file(it.kind(), "rm"), it.id)
        }
        "Control/JoinToken" => {
            let it: v1::JoinTokenRequest = read(message);
            (
                if it.rotate {
                    "join-token --rotate"
                } else {
                    "join-token"
                }
                .to_owned(),
                it.role,
            )
        }
        "LocalBackups/RestoreCluster" if read::<v1::RestoreClusterRequest>(message).dry_run => {
            return None;
        }
        // Each backup asks for the key, but only the first one gets it.
        "LocalBackups/ShowBackupKey"
            if read::<v1::ShowBackupKeyRequest>(message).only_first
                && state.cluster()?.is_backup_key_shown =>
        {
            return None;
        }
        "Exec/Run" => match read::<v1::ExecInput>(message).kind {
            Some(exec_input::Kind::Start(it)) => ("exec".to_owned(), it.target),
            Some(exec_input::Kind::Copy(target)) => ("cp".to_owned(), target),
            Some(exec_input::Kind::Forward(it)) => (
                FORWARD.to_owned(),
                format!("{}:{}", name(it.target), it.port),
            ),
            Some(exec_input::Kind::Attach(it)) => ("attach".to_owned(), it.task_id),
            _ => ("exec".to_owned(), String::new()),
        },
        other => {
            let (call, object) = with_object(other, message)
                .unwrap_or_else(|| (without_object(other), String::new()));
            (call.to_owned(), object)
        }
    };
    Some((
        call,
        name(object)
            .chars()
            .filter(char::is_ascii_graphic)
            .take(MAX_OBJECT)
            .collect(),
    ))
}

#[rustfmt::skip]
fn with_object(rpc: &str, message: &[u8]) -> Option<(&'static str, String)> {
    Some(match rpc {
        "Control/CreateService" => ("service create", read::<v1::CreateServiceRequest>(message).spec?.name),
        "Control/RemoveService" => ("service rm", read::<v1::RemoveServiceRequest>(message).id),
        "Control/RollbackService" => ("service rollback", read::<v1::RollbackServiceRequest>(message).id),
        "Control/RebalanceService" => ("service rebalance", read::<v1::RebalanceServiceRequest>(message).id),
        "Releases/PromoteService" => ("service promote", read::<v1::PromoteServiceRequest>(message).id),
        "OneOffs/CreateOneOff" => ("run", read::<v1::CreateOneOffRequest>(message).service),
        "Control/RollbackStack" => ("stack rollback", read::<v1::RollbackStackRequest>(message).stack),
        "Control/RemoveNode" => ("node rm", read::<v1::RemoveNodeRequest>(message).id),
        "Local/StartTask" => ("task start", read::<v1::StartTaskRequest>(message).name),
        "Control/CreateNetwork" => ("network create", read::<v1::CreateNetworkRequest>(message).spec?.name),
        "Control/RemoveNetwork" => ("network rm", read::<v1::RemoveNetworkRequest>(message).id),
        "Control/RenewCertificate" => ("certificate renew", read::<v1::RenewCertificateRequest>(message).name),
        "Images/PutImage" => ("image push", read::<v1::NamedImage>(message).name),
        "Images/RemoveImage" => ("image rm", read::<v1::RemoveImageRequest>(message).name),
        "Control/RemoveVolume" => ("volume rm", read::<v1::RemoveVolumeRequest>(message).name),
        "Control/RemoveVolumeCopy" => ("volume rm --node", read::<v1::VolumeCopyRequest>(message).name),
        "Control/UseVolume" => ("volume use", read::<v1::VolumeCopyRequest>(message).name),
        // Only its refusal is recorded. A viewer's command ends there.
        "Control/AssessLosses" => assessed(read(message))?,
        "VolumeData/BackUp" | "VolumeData/BackUpLive" => ("volume backup", read_bulk::<v1::BackUpVolumeRequest>(message).name),
        "VolumeData/Relocate" => ("volume move", read_bulk::<v1::MoveVolumeRequest>(message).name),
        "VolumeData/Restore" | "VolumeData/Recover" | "VolumeData/Retrieve" | "VolumeData/Rewind" => match read_bulk::<v1::RestoreVolumeRequest>(message) {
            request if request.is_export => ("volume export", request.name),
            request if request.is_rehearsal => ("volume verify", request.name),
            request => ("volume restore", request.name),
        }
        _ => return None,
    })
}

/// The command that asks for its losses, and its first object.
fn assessed(request: v1::AssessLossesRequest) -> Option<(&'static str, String)> {
    use v1::AssessedAction as Action;
    let call = match request.action() {
        Action::Unspecified => return None,
        Action::DrainNodes => "node update --availability drain",
        Action::DemoteNodes => "node update --role worker",
        Action::RemoveNodes => "node rm",
        Action::Leave | Action::LeaveAtOnce | Action::EndCluster => "down",
        Action::RemoveServices => "service rm",
        Action::RemoveStack => "stack rm",
        Action::DeleteStack => "stack rm --volumes",
        Action::GiveUpVolume => "volume rm",
        Action::UseCopy => "volume use",
        Action::RemoveCopy => "volume rm --node",
    };
    Some((call, request.names.into_iter().next().unwrap_or_default()))
}

/// Only the name of the set: the rest of its location may name a directory.
fn removed_set(request: &v1::RemoveBackupSetRequest) -> Option<(String, String)> {
    let name = request.set.trim_end_matches('/').rsplit('/').next()?;
    let call = ("cluster backups rm".to_owned(), name.to_owned());
    request.accepted.is_some().then_some(call)
}

fn node_update(request: &v1::UpdateNodeRequest, state: &State) -> Option<String> {
    let old = &state.node(&NodeId::parse(&request.id).ok()?)?.spec;
    let new = NodeSpec::try_from(request.spec.clone()?).ok()?;
    match new.role == old.role {
        true => (new.availability != old.availability)
            .then(|| format!("node update --availability {}", new.availability)),
        false => Some(format!("node update --role {}", new.role)),
    }
}

fn without_object(rpc: &str) -> &str {
    match rpc {
        "Control/UpdateCluster" => "cluster update",
        "BackupSchedules/ConfigureBackups" => "cluster update --backup-to",
        "Notifications/SetNotifyUrl" => "cluster update --notify",
        "Notifications/SetPingUrl" => "cluster update --notify-ping",
        "Notifications/TestNotifier" => "cluster update --notify-test",
        "BackupSchedules/RequestBackup" => "cluster backups run",
        "BackupSchedules/TryBucket" => "selftest",
        "LocalBackups/SaveCluster" => "cluster backup",
        "LocalBackups/RestoreCluster" => "cluster restore",
        "LocalBackups/ShowBackupKey" => "cluster backup-key",
        "LocalBackups/UseBackupKey" => "cluster backup-key --rotate",
        "Control/SetAuthority" => "certificate authority",
        "Images/PruneImages" => "image prune",
        "Builds/Run" => "build",
        // Only their refusals are recorded. A deployment asks for the time first.
        "Control/Judge" => "stack deploy or rollback",
        "Control/Plan" | "Control/PlanStackRollback" => "--dry-run",
        "BackupSchedules/ListBackups" => "cluster backups ls",
        "LocalBalancer/BalancerRestart" => "lb restart",
        "Local/Init" => "init",
        "Local/Join" => "join",
        "Local/Leave" => "leave",
        other => other,
    }
}

fn name(state: &State, id: &str) -> Option<String> {
    let mut known = (state.services().map(|it| (it.id.as_str(), &it.spec.name)))
        .chain(
            state
                .nodes()
                .map(|it| (it.id.as_str(), &it.description.hostname)),
        )
        .chain(state.networks().map(|it| (it.id.as_str(), &it.spec.name)))
        .chain(state.files().map(|it| (it.id.as_str(), &it.spec.name)))
        .chain(state.tasks().map(|it| (it.id.as_str(), &it.service_name)));
    known
        .find(|(own, _)| *own == id)
        .map(|(_, name)| name.clone())
}

/// The service refuses a message that cannot be read.
fn read<M: Message + Default>(message: &[u8]) -> M {
    M::decode(message).unwrap_or_default()
}

fn read_bulk<M: Message + Default>(frame: &[u8]) -> M {
    match read::<v1::BulkFrame>(frame).kind {
        Some(v1::bulk_frame::Kind::Message(message)) => read(&message),
        _ => M::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_about_losses_has_the_name_of_its_command() {
        let rpc = Rpc::at("/swarmlet.v1.Control/AssessLosses").unwrap();
        for (action, call) in [
            (v1::AssessedAction::RemoveServices, "service rm"),
            (v1::AssessedAction::RemoveNodes, "node rm"),
            (v1::AssessedAction::RemoveCopy, "volume rm --node"),
        ] {
            let request = v1::AssessLossesRequest {
                action: action.into(),
                names: vec!["web".to_owned(), "other".to_owned()],
            };
            let described = describe(rpc, &request.encode_to_vec(), &State::default());
            assert_eq!(described, Some((call.to_owned(), "web".to_owned())));
        }
    }
}
