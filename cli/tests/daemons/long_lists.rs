//! Each list of a service at the limit of a Compose file. A check whose time grows with the cube would not end.

use serde_json::{Value, json};

use crate::cluster::Cluster;

const MAX_ENTRIES: usize = 5_000;

/// The place of a list in a service, and its entry, in which `#` stands for a number.
const LISTS: [(&str, &str); 23] = [
    ("volumes", "v:/m/#"),
    ("volumes", "v#:/m/#"),
    ("volumes", "v#:/m/#/var/lib/postgresql/data"),
    ("volumes", "/h/#:/m/#"),
    ("volumes", "/m/#"),
    ("tmpfs", "/m/#"),
    ("environment", "A#=b"),
    ("labels", "a#=b"),
    ("command", "a#"),
    ("entrypoint", "a#"),
    ("extra_hosts", "h#:10.0.0.1"),
    ("dns_search", "a#.test"),
    ("dns_opt", "a#"),
    ("sysctls", "net.a#=1"),
    ("group_add", "#"),
    ("devices", "/dev/a#"),
    ("security_opt", "label=a#"),
    ("ports", "#:80"),
    ("configs", "c#"),
    ("secrets", "c#"),
    ("networks/default/aliases", "a#"),
    ("deploy/labels", "a#=b"),
    ("deploy/placement/constraints", "node.labels.a#!=b"),
];

#[test]
fn slow_each_list_is_accepted_at_its_limit() {
    let cluster = Cluster::new(1);
    cluster.init(0);
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("compose.json").display().to_string();
    let deploy = [
        "stack",
        "deploy",
        "--dry-run",
        "--resolve-image=never",
        "-c",
        &path,
        "long",
    ];
    for (place, entry) in LISTS {
        std::fs::write(&path, file(place, entry).to_string()).unwrap();
        let planned = cluster.run(0, &deploy);
        assert!(
            planned.stdout.contains("long_web"),
            "{place} {entry}: {}",
            planned.stderr
        );
    }
}

fn file(place: &str, entry: &str) -> Value {
    // A deployment has as many changes at most, and two of them are the service and its network.
    let count = if matches!(place, "configs" | "secrets") {
        MAX_ENTRIES - 2
    } else {
        MAX_ENTRIES
    };
    let numbered = |text: &str| {
        Vec::from_iter((3_000..3_000 + count).map(|number| text.replace('#', &number.to_string())))
    };
    let mut file = json!({"services": {"web": {"image": "whoami", "scale": 0}}});
    let list = place
        .split('/')
        .fold(&mut file["services"]["web"], |parent, key| &mut parent[key]);
    *list = json!(numbered(entry));
    let declaration = match place {
        "volumes" if entry.starts_with('v') => json!({}),
        "configs" | "secrets" => json!({"environment": "SWARMLET_HOSTNAME"}),
        _ => return file,
    };
    for name in numbered(entry.split(':').next().unwrap()) {
        file[place][name] = declaration.clone();
    }
    file
}
