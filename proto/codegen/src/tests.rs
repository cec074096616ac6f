//! `UPDATE_GOLDEN=1` writes the generated code. Tests run in the directory of their package.

use std::fs;
use std::path::{Path, PathBuf};

use crate::{settings, viewer};

/// The .proto files and their root.
const ROOT: &str = "../proto";
const FILES: &str = "../proto/swarmlet/v1";

/// The generator names its file after the protobuf package.
const GENERATED: &str = "swarmlet.v1.rs";
const TARGET: &str = "../src/v1";

/// The conversions of the messages in `settings.proto`.
const CONVERSIONS: &str = "../src/convert/settings.rs";

/// Messages with a secret in them. Their `Debug` is written by hand, so that no log line, no
/// error and no failed assertion ever shows it.
const SECRET: [&str; 19] = [
    "AwsProof",
    "BackupKey",
    "BulkFrame",
    "ExecInput",
    "ExecStart",
    "FileContent",
    "InitResponse",
    "JoinRequest",
    "JoinSecret",
    "JoinTokenResponse",
    "KernelKey",
    "LocalJoinRequest",
    "RegistryAuth",
    "RestoreVolumeRequest",
    "RestoreClusterRequest",
    "SaveClusterResponse",
    "ShowBackupKeyResponse",
    "RoleCredentials",
    "RootCa",
];

#[test]
fn generated_code_is_current() {
    keep_current(&Path::new(FILES).join("settings.proto"), &settings::proto());
    let mut compiler = protox::Compiler::new([ROOT]).unwrap();
    compiler.include_source_info(true).include_imports(true);
    compiler.open_files(proto_files()).unwrap();
    let conversions = settings::conversions(&compiler.descriptor_pool());
    keep_current(Path::new(CONVERSIONS), &conversions);
    let allowed = fs::read_to_string("../src/viewer/allowed.txt").unwrap();
    let table = viewer::table(&allowed, &compiler.descriptor_pool());
    keep_current(Path::new("../src/viewer/table.rs"), &table);
    let directory = tempfile::tempdir().unwrap();
    generate(&compiler, directory.path());
    let generated = fs::read_to_string(directory.path().join(GENERATED)).unwrap();
    keep_current(&Path::new(TARGET).join(GENERATED), &generated);
}

fn keep_current(file: &Path, generated: &str) {
    if fs::read_to_string(file).is_ok_and(|text| text == generated) {
        return;
    }
    assert!(
        std::env::var_os("UPDATE_GOLDEN").is_some(),
        "{} does not match the .proto files or the table of settings: run `make generate`",
        file.display()
    );
    fs::write(file, generated).unwrap();
}

fn generate(compiler: &protox::Compiler, directory: &Path) {
    tonic_prost_build::configure()
        // Maps in order, so that equal objects are equal bytes on every replica.
        .btree_map(".")
        // Log entries, snapshots and what containers write pass through without being copied.
        .bytes(".swarmlet.v1.RaftMessage.body")
        .bytes(".swarmlet.v1.LogLine.data")
        .bytes(".swarmlet.v1.BulkFrame")
        .bytes(".swarmlet.v1.ExecInput.data")
        .bytes(".swarmlet.v1.ExecOutput.stdout")
        .bytes(".swarmlet.v1.ExecOutput.stderr")
        .skip_debug(SECRET.map(|name| format!(".swarmlet.v1.{name}")))
        // A log entry's bytes are mostly the root key, registry credentials and the like.
        .skip_debug([".swarmlet.v1.RaftMessage"])
        .out_dir(directory)
        .compile_fds(compiler.file_descriptor_set())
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
