//! Records what a program offers, and compares today's program with the lists of all releases.
//!
//! See tests/releases/interfaces/README.md. What needs no daemon is also checked in src/released.rs.

mod help;
mod scenario;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use list::{Entry, FOLDER};

use swarmlet_test_support::interfaces as list;

/// The entries of each list, by the name of its file.
#[derive(Default)]
struct Lists(BTreeMap<&'static str, BTreeSet<Entry>>);

impl Lists {
    fn add(&mut self, name: &'static str, section: &str, texts: impl IntoIterator<Item = String>) {
        for text in texts {
            let section = section.to_owned();
            self.0
                .entry(name)
                .or_default()
                .insert(Entry { section, text });
        }
    }
}

#[test]
fn a_cluster_offers_what_each_release_offered() {
    let mut today = Lists::default();
    let refused = scenario::record(env!("CARGO_BIN_EXE_swarmlet").as_ref(), &mut today);
    assert!(refused.is_empty(), "{}", refused.join("\n"));
    for name in ["exit-codes.txt", "routes.txt", "metrics.txt"] {
        list::check(name, |_, entry| Some(today.0[name].contains(entry)));
    }
    let mut fields: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for Entry { section, text } in &today.0["json.txt"] {
        fields.entry(section).or_default().insert(text.clone());
    }
    list::check("json.txt", |_, entry| {
        let fields = fields.get(entry.section.as_str());
        Some(fields.is_some_and(|fields| list::has_field(fields, &entry.text)))
    });
}

/// Without variables, this records today's program into a temporary folder.
#[test]
fn slow_record() {
    let scratch = tempfile::tempdir().unwrap();
    let program = std::env::var("RELEASED_PROGRAM");
    let program = Path::new(program.as_deref().unwrap_or(env!("CARGO_BIN_EXE_swarmlet")));
    let release = std::env::var("RELEASE").ok();
    let mut lists = Lists::default();
    help::record(program, &mut lists);
    let folder = match &release {
        Some(name) => {
            for step in scenario::record(program, &mut lists) {
                println!("not offered: {step}");
            }
            Path::new(FOLDER).join(name)
        }
        None => scratch.path().to_owned(),
    };
    write(&lists, &folder);

    let text = |name: &str| std::fs::read_to_string(folder.join(name)).unwrap();
    let commands = text("commands.txt");
    let (_, ls) = commands.split_once("\nswarmlet service ls\n").unwrap();
    let ls: Vec<_> = ls
        .lines()
        .map_while(|line| line.strip_prefix("  "))
        .collect();
    for entry in [
        "alias list",
        "--filter VALUE",
        "--filter or -f",
        "--format = json",
        "--quiet",
    ] {
        assert!(ls.contains(&entry), "{entry}: {ls:?}");
    }
    assert!(commands.contains("  --socket from SWARMLET_SOCKET\n"));
    assert!(text("balancer.txt").contains("  connect_ms\n"));
}

fn write(lists: &Lists, folder: &Path) {
    std::fs::create_dir_all(folder).unwrap();
    for (name, entries) in &lists.0 {
        let (mut text, mut section) = (String::new(), "");
        for entry in entries {
            if entry.section != section {
                section = &entry.section;
                writeln!(text, "{section}").unwrap();
            }
            writeln!(text, "  {}", entry.text).unwrap();
        }
        std::fs::write(folder.join(name), text).unwrap();
    }
    if lists.0.contains_key("compose.txt") {
        for file in ["every-key.yaml", "included.yaml"] {
            std::fs::copy(Path::new(FOLDER).join(file), folder.join(file)).unwrap();
        }
    }
}
