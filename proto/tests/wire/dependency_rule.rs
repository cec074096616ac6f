//! Which crate may know which: core ← proto ← {manager, agent, network} ← daemon ← cli, and
//! network → {lb, bpf}, daemon → kernel-path. Nothing the other way.
//! Within a crate, no folders depend on each other.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

/// A crate's folder and the crates of the workspace that it may depend on.
const ALLOWED: [(&str, &[&str]); 25] = [
    ("lib/test-support", &[]),
    ("lib/primitives", &[]),
    ("lib/removal", &[]),
    ("core", &[]),
    ("proto", &["core"]),
    ("proto/codegen", &["core"]),
    ("lib/archive", &[]),
    ("lib/netlink", &[]),
    ("lib/http-client", &[]),
    ("lib/aws/fake", &[]),
    ("lib/aws", &["core", "http-client", "aws-fake"]),
    (
        "manager",
        &["core", "archive", "proto", "aws", "http-client"],
    ),
    ("lib/registry", &["core"]),
    ("lib/builder", &["core", "proto"]),
    (
        "agent",
        &[
            "core", "archive", "proto", "registry", "aws", "builder", "netlink",
        ],
    ),
    ("lb/sockets", &[]),
    ("lb", &["netlink", "sockets"]),
    ("network/bpf", &[]),
    ("network/kernel-path", &["bpf", "netlink"]),
    ("network", &["core", "proto", "lb", "bpf", "netlink"]),
    (
        "daemon",
        &[
            "core",
            "proto",
            "manager",
            "agent",
            "lb",
            "network",
            "kernel-path",
            "aws",
            "docker-api",
        ],
    ),
    ("compat/docker-api", &["core", "proto"]),
    ("compat/compose", &["core"]),
    ("compat/import", &["core", "compose"]),
    (
        "cli",
        &[
            "core",
            "archive",
            "proto",
            "agent",
            "lb",
            "network",
            "daemon",
            "compose",
            "registry",
            "aws",
            "aws-fake",
            "builder",
            "docker-api",
            "import",
        ],
    ),
];

/// Every crate may depend on these.
const FOR_ALL: [&str; 3] = ["primitives", "removal", "test-support"];

/// Tests and benchmarks of the whole stand above all crates, and nothing depends on them.
const TOP: [&str; 2] = ["integration-tests", "integration-tests/bench"];

/// Folders of `core` that only group modules. Their modules are exported, and checked, as if they were at the top.
const GROUPS: [&str; 6] = ["data", "nodes", "observe", "rollout", "tasks", "traffic"];

#[test]
fn dependencies_point_one_way() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let read = |folder: &str| {
        let path = root.join(folder).join("Cargo.toml");
        fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    };
    let members = members(&read("."));
    let mut expected: BTreeSet<_> = ALLOWED.iter().map(|(name, _)| (*name).to_owned()).collect();
    expected.extend(TOP.map(str::to_owned));
    assert_eq!(members, expected, "a new crate needs a place in the rule");

    let found: BTreeMap<_, _> = ALLOWED
        .iter()
        .map(|(name, _)| (*name, workspace_crates(&read(name))))
        .collect();
    for (name, allowed) in ALLOWED {
        for dependency in &found[name] {
            assert!(
                allowed.contains(&dependency.as_str()) || FOR_ALL.contains(&dependency.as_str()),
                "{name} depends on {dependency}, but may depend on {allowed:?} only"
            );
        }
    }
    // The rule would hold as well if the manifests were misread.
    assert!(found["proto"].contains("core"), "{found:?}");
    assert!(found["cli"].len() >= 3, "{found:?}");
}

#[test]
fn manifests_are_understood() {
    let manifest = "[package]\nname = \"swarmlet-agent\"\n[package.metadata.deb]\n\
                    assets = [\n[\"../README.md\", \"usr/share/doc/\", \"644\"],\n]\n\
                    [dependencies]\n\
                    swarmlet-core.workspace = true\n# swarmlet-lb = 1\ntokio = \"1\"\n\
                    lb = { package = \"swarmlet-lb\", path = \"../lb\" }\n\
                    [target.x.dependencies]\nmanager = { path = \"../manager\" }\n\
                    [build-dependencies]\nswarmlet-proto = { path = \"../proto\" }\n\
                    [dependencies.swarmlet-cli]\npath = \"../cli\"\n";
    let found = workspace_crates(manifest).into_iter().collect::<Vec<_>>();
    assert_eq!(found, ["cli", "core", "lb", "manager", "proto"]);
}

/// The names in `members = [...]` of the workspace.
fn members(manifest: &str) -> BTreeSet<String> {
    let (_, rest) = manifest.split_once("\nmembers = [").unwrap();
    let (list, _) = rest.split_once(']').unwrap();
    list.split(',')
        .map(|name| name.trim().trim_matches('"').to_owned())
        .collect()
}

/// Crates of the workspace that occur anywhere in a manifest: by their package name or by
/// their path. Development dependencies count, too: a test that needs a crate from above is in
/// the wrong place.
fn workspace_crates(manifest: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut about_itself = false;
    for line in manifest.lines().map(str::trim) {
        // A table begins; a list of files begins with a quote.
        if line.starts_with('[') && !line.starts_with("[\"") {
            about_itself = line.starts_with("[package");
        }
        // What a package says of itself, its name and its files, and comments are no
        // dependencies.
        if about_itself || line.starts_with('#') {
            continue;
        }
        let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        for prefix in ["swarmlet-", "\"../"] {
            let after = line.split(prefix).skip(1);
            found.extend(
                after.map(|rest| rest.chars().take_while(|&c| is_name(c)).collect::<String>()),
            );
        }
    }
    found
}

#[test]
fn folders_of_a_crate_do_not_depend_on_each_other_in_a_circle() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for (name, _) in ALLOWED {
        let source = root.join(name).join("src");
        let files = files(&source);
        let folders = BTreeSet::from_iter(files.iter().filter_map(|file| file.parent()));
        for parent in folders {
            let modules = Modules::read(&source, parent);
            let circle = modules.circle();
            // Files of one folder may belong together.
            let folder = circle
                .iter()
                .find(|module| modules.folders.contains(**module));
            assert_eq!(
                folder, None,
                "{parent:?}: these modules form a circle: {circle:?}"
            );
        }
    }
    // The rule would hold as well if the files were misread.
    let source = root.join("manager/src");
    let raft = Modules::read(&source, &source.join("raft"));
    assert!(raft.uses["members"].contains("handover"));
    let manager = Modules::read(&source, &source);
    assert!(manager.uses["leader"].contains("node_report"));
    assert!(manager.folders.contains("leader"));
    let source = root.join("core/src");
    assert!(Modules::read(&source, &source).uses["deployment"].contains("verdict"));
}

#[test]
fn circles_are_found() {
    let uses = [("a", "b"), ("b", "c"), ("c", "b"), ("c", "d"), ("d", "d")];
    let mut modules = Modules::default();
    for (module, used) in uses {
        let used_by = modules.uses.entry(module.to_owned()).or_default();
        used_by.insert(used.to_owned());
    }
    assert_eq!(Vec::from_iter(modules.circle()), ["b", "c"]);
    let text = "use crate::a::{B, c::D};\nuse crate::{e, f::G};\n/// [`h`](crate::h)\nfn i() { crate::j::k() }";
    assert_eq!(
        Vec::from_iter(modules_used(text, "crate::")),
        ["a", "e", "f", "j"]
    );
}

/// The modules of one folder, each with the files below it.
#[derive(Default)]
struct Modules {
    uses: BTreeMap<String, BTreeSet<String>>,
    /// Those that consist of several files.
    folders: BTreeSet<String>,
}

impl Modules {
    /// `source` is the top folder of the crate.
    fn read(source: &Path, folder: &Path) -> Self {
        let parents = folder.strip_prefix(source).unwrap().iter();
        let is_core = source.ends_with("core/src");
        let is_group = |name: &OsStr| is_core && GROUPS.iter().any(|group| name == *group);
        let parents = parents.skip_while(|name| is_group(name));
        let parents = String::from_iter(parents.map(|name| format!("{}::", name.display())));
        let mut modules = Self::default();
        for file in files(folder) {
            let path = file.strip_prefix(folder).unwrap().with_extension("");
            let names = path
                .iter()
                .skip_while(|name| folder == source && is_group(name));
            let names: Vec<_> = names.map(|name| name.to_str().unwrap()).collect();
            let module = names[0].to_owned();
            if matches!(names[..], ["lib" | "main" | "mod"] | ["bin", ..]) {
                continue;
            }
            if names.len() > 1 {
                modules.folders.insert(module.clone());
            }
            let text = fs::read_to_string(&file).unwrap();
            let uses = modules.uses.entry(module).or_default();
            uses.extend(modules_used(&text, &format!("crate::{parents}")));
            let depth = names.iter().filter(|name| **name != "mod").count();
            uses.extend(modules_used(&text, &"super::".repeat(depth)));
        }
        modules
    }

    /// Removes modules that use none of the others, or that none uses, until only those of circles are left.
    fn circle(&self) -> BTreeSet<&String> {
        let mut left: BTreeSet<&String> = self.uses.keys().collect();
        loop {
            let uses = |module: &String, other: &String| {
                module != other && self.uses[module].contains(other)
            };
            let is_end = |module: &&&String| {
                !left.iter().any(|other| uses(module, other))
                    || !left.iter().any(|other| uses(other, module))
            };
            let Some(&end) = left.iter().find(is_end) else {
                return left;
            };
            left.remove(end);
        }
    }
}

/// The files below a folder, without those of tests.
fn files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        if matches!(name, "tests" | "testing" | "simulation") || name.ends_with("_tests") {
            continue;
        }
        match path.is_dir() {
            true => files.extend(self::files(&path)),
            false => files.push(path),
        }
    }
    files
}

/// The modules that a file names after a prefix, apart from its comments and its tests.
fn modules_used(text: &str, prefix: &str) -> BTreeSet<String> {
    let starts =
        ["", "pub(super) "].map(|visibility| format!("#[cfg(test)]\n{visibility}mod tests {{"));
    let tests = starts.iter().find_map(|start| text.find(start));
    let code = text[..tests.unwrap_or(text.len())].lines();
    let code = code.filter(|line| !line.trim_start().starts_with("//"));
    let code = code.collect::<Vec<_>>().join(" ");
    let mut used = BTreeSet::new();
    for rest in code.split(prefix).skip(1) {
        let Some(list) = rest.strip_prefix('{') else {
            used.extend([first_name(rest)]);
            continue;
        };
        let mut depth = 0;
        for item in list.split_inclusive([',', '{', '}']) {
            if depth == 0 {
                used.extend([first_name(item.trim_start())]);
            }
            depth += item.matches('{').count();
            match depth.checked_sub(item.matches('}').count()) {
                Some(rest) => depth = rest,
                None => break,
            }
        }
    }
    used.remove("");
    used
}

fn first_name(path: &str) -> String {
    let is_name = |c: &char| c.is_ascii_alphanumeric() || *c == '_';
    path.chars().take_while(is_name).collect()
}
