//! Finds the directories in which the engine stores data.
//!
//! With containerd's image store, the default since Docker 29, images and the layers of containers are in containerd's
//! directory. The engine's `data-root` does not move them, and its API does not name the directory.

use std::fs;
use std::path::PathBuf;

use bollard::models::SystemInfo;
use serde::Deserialize;

/// The engine's `driver-type` with containerd's image store.
const SNAPSHOTTER: &str = "io.containerd.snapshotter.v1";

// The system's containerd. One that the engine starts has another socket, and stores its data below `data-root`.
const SOCKET: &str = "/run/containerd/containerd.sock";
const CONFIG: &str = "/etc/containerd/config.toml";
const DEFAULT_ROOT: &str = "/var/lib/containerd";

#[derive(Deserialize)]
struct Config {
    root: PathBuf,
}

pub(super) fn directories(info: &SystemInfo) -> Vec<PathBuf> {
    // Without the file, containerd uses its defaults.
    with_config(info, || fs::read_to_string(CONFIG).unwrap_or_default())
}

pub(super) fn has_containerd_store(info: &SystemInfo) -> bool {
    let mut status = info.driver_status.iter().flatten();
    status.any(|pair| *pair == ["driver-type", SNAPSHOTTER])
}

fn with_config(info: &SystemInfo, config: impl FnOnce() -> String) -> Vec<PathBuf> {
    let has_store = has_containerd_store(info);
    // Engines before Docker 27 do not report the socket.
    let socket = info.containerd.as_ref().and_then(|it| it.address.as_ref());
    let is_system = socket.is_none_or(|socket| socket.ends_with(SOCKET));
    let containerd = (has_store && is_system).then(|| {
        toml::from_str(&config()).map_or_else(|_| DEFAULT_ROOT.into(), |found: Config| found.root)
    });
    let own = info.docker_root_dir.as_ref().map(PathBuf::from);
    own.into_iter().chain(containerd).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn images_may_be_outside_the_directory_of_the_engine() {
        let check = |status: [&str; 2], socket: Option<&str>, config: &str, expected: &[&str]| {
            let containerd = socket.map(|socket| json!({"Address": socket}));
            let info = json!({"DockerRootDir": "/data", "DriverStatus": [status], "Containerd": containerd});
            let found = with_config(&serde_json::from_value(info).unwrap(), || config.to_owned());
            assert_eq!(
                found,
                expected.iter().map(PathBuf::from).collect::<Vec<_>>()
            );
        };
        let store = ["driver-type", "io.containerd.snapshotter.v1"];
        let system = Some("/run/containerd/containerd.sock");
        let shipped = "disabled_plugins = [\"cri\"]\n#root = \"/x\"\n[plugins.y]\nroot = \"/y\"\n";
        check(store, system, shipped, &["/data", "/var/lib/containerd"]);
        check(store, None, "", &["/data", "/var/lib/containerd"]);
        check(store, system, "root = '/images'", &["/data", "/images"]);
        let own = Some("/var/run/docker/containerd/containerd.sock");
        check(store, own, "", &["/data"]);
        check(["Backing Filesystem", "extfs"], system, "", &["/data"]);
    }
}
