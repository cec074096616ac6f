//! What a preview may share with other services: files, devices and names.

use super::*;
use crate::endpoints;
use crate::model::{Device, Mount, MountKind};

/// `words` are a path, a volume's name or `device=PATH`, then `ro`, `external`, `sidecar`, `on=HOST`, `subpath=PATH`,
/// `driver=NAME` and options of the driver.
fn using(words: &str) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        let (source, words) = words.split_once(' ').unwrap_or((words, ""));
        if words.contains("sidecar") {
            let mut sidecar = spec.task.containers[0].clone();
            sidecar.mounts.clear();
            spec.task.containers.push(sidecar);
        }
        let task = &mut *spec.task;
        let container = task.containers.last_mut().unwrap();
        if let Some(path) = source.strip_prefix("device=") {
            let permissions = if words == "ro" { "r" } else { "" };
            return (container.engine.devices).push(Device::new(path, "", permissions));
        }
        let mut mount = Mount {
            target: "/files".to_owned(),
            ..volume(source)
        };
        if source.starts_with('/') {
            mount.kind = MountKind::Bind;
        } else {
            mount.options.volume.labels.clone_from(&spec.labels);
        }
        let options = &mut mount.options.volume;
        for word in words.split_whitespace() {
            match word.split_once('=').unwrap_or((word, "")) {
                ("sidecar", _) => {}
                ("ro", _) => mount.read_only = true,
                ("external", _) => options.labels.clear(),
                ("subpath", path) => options.subpath = path.to_owned(),
                ("driver", name) => options.driver.name = name.to_owned(),
                ("on", host) => {
                    let constraint = format!("node.hostname=={host}").parse().unwrap();
                    task.placement.constraints = vec![constraint];
                }
                (key, value) => drop(options.driver.options.insert(key.into(), value.into())),
            }
        }
        container.mounts.push(mount);
    }
}

fn service(cluster: &mut Cluster, stack: &str, words: &str) -> ServiceSpec {
    match cluster.changes(stack, using(words)).pop() {
        Some(StackChange::PutService { spec, .. }) => *spec,
        other => panic!("{other:?}"),
    }
}

fn put(spec: &ServiceSpec) -> Request<'_> {
    Request::PutService {
        spec,
        new_files: &[],
        allows_data_loss: true,
    }
}

fn refusal(cluster: &Cluster, request: Request<'_>) -> Option<String> {
    let answer = losses::assess(&cluster.world.state, request);
    answer.err().map(|refusal| refusal.text)
}

/// What production uses, what the preview uses, and whether both may run.
#[rustfmt::skip]
const PAIRS: &[(&str, &str, bool)] = &[
    ("/srv/up", "/srv/up", false),
    ("/srv/up ro", "/srv/up", false),
    ("/srv/up", "/srv/up ro", true),
    ("/srv/up", "/srv/up sidecar", false),
    ("/srv/up", "/srv//x/.././up/", false),
    ("/srv/up", "/srv/up/pr", false),
    ("/srv/up", "/srv", false),
    ("/srv/up", "/srv/up/{{.Task.ID}}", false),
    ("/srv/{{.Task.ID}}", "/srv/{{.Task.ID}}", true),
    ("/srv/{{.Service.Name}}", "/srv/{{.Service.Name}}", true),
    ("/srv/3", "/srv/{{.Task.Slot}}", false),
    ("/srv/up", "/srv/up2", true),
    ("/srv/up", "/srv/up on=n1", true),
    ("/srv/up", "/srv/up on=n9", false),
    ("/etc/shop", "/etc/shop", false),
    ("/run/shop", "/var/run/shop", false),
    ("/var/run/docker.sock", "/var/run/docker.sock", true),
    ("/etc/localtime", "/etc/localtime", true),
    ("/ ro", "/srv/up", true),
    ("/srv ro", "/srv/pr/up", true),
    ("/srv ro", "/srv/prod", false),
    ("a device=/srv/up o=bind", "b device=/srv/up o=bind", false),
    ("/srv/up", "b device=//srv/up/x o=bind", false),
    ("/srv/up", "b device=/srv subpath=up o=bind", false),
    ("/srv/up", "b device=/srv subpath=pr o=bind", true),
    ("/srv/up", "b device=/srv/up o=bind,ro", true),
    ("a device=tmpfs", "b device=tmpfs", true),
    ("a device=:/up o=addr=nas", "b device=NAS.:/up/x", false),
    ("a device=:/up o=addr=nas", "b device=:/up o=addr=10.0.0.9 on=n1", false),
    ("a device=:/up o=addr=nas", "b device=:/up o=addr=other", true),
    ("a device=:/up o=addr=nas", "b device=:/pr o=addr=nas", true),
    ("a device=//nas/up", "b device=//nas/up/x", false),
    ("a driver=sshfs sshcmd=u@nas:/up", "b driver=sshfs sshcmd=u@nas:/up", false),
    ("device=/dev/sdb", "device=/dev/sdb", false),
    ("device=/dev/sdb", "device=/dev/sdb ro", true),
    ("device=/dev/sdb", "device=/dev/sdc", true),
    ("a device=/dev/sdb", "device=/dev/sdb", false),
    ("device=/dev/sdb", "/dev", false),
    ("device=/dev/dri/card0", "device=/dev/dri/card0", true),
    ("device=/dev/nvidia0", "device=/dev/nvidia0", true),
    ("up", "up", false),
    ("up", "up external", true),
    ("up", "/var/lib/docker/volumes/up/_data/x", false),
    ("pr_up external", "pr_up", true),
];

fn cluster_with(stack: &str, expiry: ExpiryChange, words: &str) -> Cluster {
    let mut cluster = Cluster::new();
    let without_sidecar = words.replace(" sidecar", "");
    (cluster.start(stack, expiry, using(&without_sidecar))).unwrap();
    cluster
}

#[test]
fn a_preview_writes_to_nothing_that_another_service_uses_in_either_order() {
    for &(production, preview, is_allowed) in PAIRS {
        let case = format!("{production} | {preview}");
        let mut cluster = cluster_with("shop", ExpiryChange::Renew, production);
        let second = service(&mut cluster, "pr", preview);
        let refused = refusal(&cluster, Request::PutInPreview(&second));
        assert_eq!(refused.is_none(), is_allowed, "{case}: {refused:?}");

        let mut cluster = cluster_with("pr", PREVIEW, preview);
        let mut second = service(&mut cluster, "shop", production);
        for _ in ["in a stack", "stand-alone"] {
            let refused = refusal(&cluster, put(&second));
            assert_eq!(refused.is_none(), is_allowed, "{case}: {refused:?}");
            assert!(refused.is_none_or(|text| text.ends_with("`swarmlet stack rm pr`")));
            second.labels.clear();
        }
    }
}

#[test]
fn a_service_of_a_preview_gets_no_such_mount_later() {
    for words in ["/srv/up", "device=/dev/sdb"] {
        let mut cluster = cluster_with("shop", ExpiryChange::Renew, words);
        cluster.deploy("pr", PREVIEW, |_| {});
        let changed = service(&mut cluster, "pr", words);
        let refused = refusal(&cluster, put(&changed)).unwrap();
        assert!(refused.contains("a preview must have its own data"));
        let changed = service(&mut cluster, "pr", "shop_data external");
        assert!(refusal(&cluster, Request::EditService(&changed)).is_some());
    }
}

#[test]
fn a_path_that_is_already_shared_stops_only_the_next_deployment_of_the_preview() {
    let mut cluster = cluster_with("shop", ExpiryChange::Renew, "/srv/up");
    cluster.deploy("pr", PREVIEW, using("/srv/up"));
    let [shop, preview] = ["shop", "pr"].map(|stack| service(&mut cluster, stack, "/srv/up"));
    assert_eq!(refusal(&cluster, put(&shop)), None);
    assert_eq!(refusal(&cluster, put(&preview)), None);
    assert!(refusal(&cluster, Request::PutInPreview(&preview)).is_some());
}

#[test]
fn the_short_names_of_a_preview_are_private_in_a_network_that_other_stacks_use() {
    let join = |network: &'static str| {
        move |spec: &mut ServiceSpec| {
            spec.task.networks.push(Attachment {
                network: network.to_owned(),
                aliases: vec!["db".to_owned()],
            });
        }
    };
    let private = |cluster: &Cluster| {
        let mut found = Vec::new();
        for network in endpoints::derive(&cluster.world.state).networks {
            let private = network.services.iter().filter(|it| it.has_private_names);
            found.extend(private.map(|service| format!("{}.{}", service.name, network.name)));
        }
        found.sort();
        found.join(" ")
    };
    let mut cluster = Cluster::new();
    cluster.deploy("shop", ExpiryChange::Renew, |_| {});
    cluster.deploy("pr", PREVIEW, join("shop_net"));
    assert_eq!(private(&cluster), "pr_db.shop_net");
    cluster.deploy("shop", ExpiryChange::Renew, join("pr_net"));
    assert_eq!(private(&cluster), "pr_db.pr_net pr_db.shop_net");
    cluster.deploy("pr", ExpiryChange::Lift, join("shop_net"));
    assert_eq!(private(&cluster), "");
}
