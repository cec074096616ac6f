//! Chooses linker options that make the release binary smaller without changing its instructions.
//!
//! They cannot be in `.cargo/config.toml`, because not every system supports them. With packed relocations and a glibc
//! before 2.36, the program even links, and then crashes at its start. So each option is tried on an empty program.

use std::error::Error;
use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

const OPTIONS: [&str; 3] = [
    // One bit instead of 24 bytes for each pointer in constant data.
    "-Wl,-z,pack-relative-relocs",
    // One copy of identical functions. Rust does not promise that functions have distinct addresses.
    "-Wl,--icf=all",
    // Strings with the same end share their bytes.
    "-Wl,-O2",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    // A program for another system cannot be tried here.
    if env::var("PROFILE")? != "release" || env::var("TARGET")? != env::var("HOST")? {
        return Ok(());
    }
    for option in OPTIONS {
        if works(option)? {
            println!("cargo::rustc-link-arg-bins={option}");
        }
    }
    Ok(())
}

fn works(option: &str) -> Result<bool, Box<dyn Error>> {
    let program = PathBuf::from(env::var("OUT_DIR")?).join("empty");
    let source = program.with_extension("rs");
    fs::write(&source, "fn main() {}")?;
    let linked = Command::new(env::var("RUSTC")?)
        .args(env::var("CARGO_ENCODED_RUSTFLAGS")?.split_terminator('\x1f'))
        .args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .arg(format!("-Clink-arg={option}"))
        .arg("-o")
        .args([&program, &source])
        .status()?;
    Ok(linked.success() && Command::new(program).status()?.success())
}
