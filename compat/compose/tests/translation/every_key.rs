//! A release is recorded with `every-key.yaml`. A key that this file lacks could disappear unnoticed.

use std::collections::BTreeSet;
use std::fs;

use swarmlet_core::model::Setting;

const FILE: &str = "../../cli/tests/releases/interfaces/every-key.yaml";

/// The texts before and after the places in the source that name keys.
const PLACES: [(&str, &str); 7] = [
    ("const KEYS: [", "];"),
    ("const COMMON: [", "];"),
    ("const NETWORK: [", "];"),
    ("const VOLUME: [", "];"),
    ("const FILE: [", "];"),
    ("unknown(&[", "]"),
    (".entry(", ")"),
];

/// Keys that the translation knows only to refuse them, or to pass over them.
const UNREAD: [&str; 6] = [
    "format",
    "link_local_ips",
    "mac_address",
    "x-client-ca",
    "x-kompose",
    "x-podman",
];

/// This compares names, so it misses a new key whose name the file has in another mapping.
#[test]
fn the_file_for_releases_has_every_key() {
    let mut known: Vec<String> = Setting::all().map(Setting::compose_key).collect();
    for file in fs::read_dir("src").unwrap() {
        let source = fs::read_to_string(file.unwrap().path()).unwrap();
        // Keys of swarmlet may be in constants. A literal that ends with a hyphen is a prefix.
        let own = source.split('"').filter(|text| {
            let is_word = text.chars().all(|it| it.is_ascii_lowercase() || it == '-');
            is_word && text.starts_with("x-") && !text.ends_with('-')
        });
        known.extend(own.map(str::to_owned));
        for (before, after) in PLACES {
            for rest in source.split(before).skip(1) {
                let literals = rest
                    .split(after)
                    .next()
                    .unwrap()
                    .split('"')
                    .skip(1)
                    .step_by(2);
                known.extend(literals.map(str::to_owned));
            }
        }
    }
    // Some keys are put together with `format!`.
    known.retain(|key| !key.contains('{'));
    let text = fs::read_to_string(FILE).unwrap();
    let words = text.split([' ', '\n', '{']);
    let present: BTreeSet<_> = words.filter_map(|word| word.strip_suffix(':')).collect();
    let known: BTreeSet<_> = known.iter().flat_map(|key| key.split('.')).collect();
    assert_eq!(Vec::from_iter(&known - &present), UNREAD);
}
