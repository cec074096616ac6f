//! Links `no_modules.c` into the static program, and chooses linker options that make the release binary smaller without
//! changing its instructions.
//!
//! These options cannot be in `.cargo/config.toml`, because not every system supports them. With packed relocations and a
//! glibc before 2.36, the program even links, and then crashes at its start. So each option is tried on an empty program.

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
    println!("cargo::rerun-if-changed=no_modules.c");
    if env::var("CARGO_CFG_TARGET_ENV")? == "gnu"
        && env::var("CARGO_CFG_TARGET_FEATURE")?.contains("crt-static")
    {
        let source = env::var("CARGO_MANIFEST_DIR")? + "/no_modules.c";
        // The linker is the target's C compiler. With a section for each function, an unused one is dropped, which
        // `check-static` notices.
        for option in [
            &source,
            "-fPIE",
            "-ffunction-sections",
            "-Wl,--wrap=_dl_open",
        ] {
            println!("cargo::rustc-link-arg-bins={option}");
        }
    }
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
