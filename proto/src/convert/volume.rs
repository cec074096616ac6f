//! Converts volumes.

use swarmlet_core::model::{
    BackupNote, IncompleteData, LastBackup, LeftCopy, NodeVolumes, ReportedVolume, Volume,
    VolumeCopy, VolumeList, VolumeRemoval, VolumeReport, VolumeStamp,
};

use super::field::{nested, record};
use crate::v1;

record!(Volume {
    name, version, hostname, is_per_node, identity, last_backup, incomplete, is_partial_copy, abandoned_copy;
    created_at = created_at_ms, node = node_id, data_since = data_since_ms, outdated_until = outdated_until_ms,
    filled_at = filled_at_ms
});
record!(IncompleteData { is_partly_loaded, safety_dump; since = since_ms });
record!(LastBackup { location, bytes, is_dump, shrunk_from, warnings, restored_bytes, database_files, rewritten_files; at = at_ms });
record!(BackupNote { volume, backup; data = data_ms });
record!(ReportedVolume {
    name,
    identity,
    driver,
    is_shared,
    stamp,
    left
});
record!(LeftCopy { stack; at = at_ms });
record!(VolumeStamp { identity, hostname; since = since_ms, data = data_ms });
nested!(LeftCopy, VolumeStamp);
record!(VolumeRemoval {
    name,
    identity,
    requested,
    error
});
record!(NodeVolumes { incarnation, volumes, is_partial, given_up, removals; node = node_id });
record!(VolumeReport { present, gone, is_partial, refused; node = node_id });
record!(VolumeList {
    volumes,
    is_partial,
    refused
});
record!(VolumeCopy { name, identity; node = node_id });
nested!(
    BackupNote,
    IncompleteData,
    LastBackup,
    ReportedVolume,
    VolumeRemoval
);
