//! Converts volumes.

use swarmlet_core::model::{
    NodeVolumes, ReportedVolume, Volume, VolumeCopy, VolumeList, VolumeRemoval, VolumeReport,
};

use super::field::{nested, record};
use crate::v1;

record!(Volume {
    name, version, hostname, is_per_node, identity; created_at = created_at_ms, node = node_id
});
record!(ReportedVolume {
    name,
    identity,
    driver,
    is_shared
});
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
nested!(ReportedVolume, VolumeRemoval);
