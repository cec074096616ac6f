//! `UPDATE_GOLDEN=1` writes the generated code. Tests run in the directory of their package.

use std::fs;
use std::path::{Path, PathBuf};

/// The .proto files and their root.
const ROOT: &str = "../proto";
const FILES: &str = "../proto/swarmlet/v1";

/// The generator names its file after the protobuf package.
const GENERATED: &str = "swarmlet.v1.rs";
const TARGET: &str = "../src/v1";

/// Messages with a secret in them. Their `Debug` is written by hand, so that no log line, no
/// error and no failed assertion ever shows it.
const SECRET: [&str; 11] = [
    "AwsProof",
    "ExecInput",
    "ExecStart",
    "FileContent",
    "InitResponse",
    "JoinRequest",
    "JoinSecret",
    "JoinTokenResponse",
    "LocalJoinRequest",
    "RegistryAuth",
    "RootCa",
];

#[test]
fn generated_code_is_current() {
    let directory = tempfile::tempdir().unwrap();
    generate(directory.path());
    let generated = fs::read_to_string(directory.path().join(GENERATED)).unwrap();
    let target = Path::new(TARGET).join(GENERATED);
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(&target, generated).unwrap();
        return;
    }
    // Not `assert_eq`, which would print both texts, with thousands of lines.
    assert!(
        fs::read_to_string(&target).unwrap() == generated,
        "proto/src/v1/{GENERATED} does not match the .proto files: run `make generate`"
    );
}

fn generate(directory: &Path) {
    let descriptors = protox::compile(proto_files(), [ROOT]).unwrap();
    tonic_prost_build::configure()
        // Maps in order, so that equal objects are equal bytes on every replica.
        .btree_map(".")
        // Log entries, snapshots and what containers write pass through without being copied.
        .bytes(".swarmlet.v1.RaftMessage.body")
        .bytes(".swarmlet.v1.LogLine.data")
        .bytes(".swarmlet.v1.ExecInput.data")
        .bytes(".swarmlet.v1.ExecOutput.stdout")
        .bytes(".swarmlet.v1.ExecOutput.stderr")
        .skip_debug(SECRET.map(|name| format!(".swarmlet.v1.{name}")))
        // A log entry's bytes are mostly the root key, registry credentials and the like.
        .skip_debug([".swarmlet.v1.RaftMessage"])
        .out_dir(directory)
        .compile_fds(descriptors)
        .unwrap();
}

/// All .proto files, sorted: their order is the order of the generated code.
fn proto_files() -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(FILES)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    files.sort();
    files
}
