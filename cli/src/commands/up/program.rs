//! The programs that `up` can install, and what it does with the program of a host.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use ring::digest::{SHA256, digest};
use swarmlet_archive::elf;

use super::facts::Facts;
use crate::remote::Failure;
use crate::version::{OWN_VERSION, numbers};

/// A program for Linux hosts.
pub(super) struct Program {
    pub(super) bytes: Vec<u8>,
    /// The loader, if the program is linked dynamically.
    pub(super) loader: Option<String>,
    machine: &'static str,
    sha256: String,
}

/// What to do with the program of a host.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    /// The host has it already.
    Keep,
    /// The number of the program to install.
    Install(usize),
    /// The same, in place of an earlier one.
    Upgrade(usize),
}

/// The programs that the user offers, this one if it is for Linux, and those that were installed with it.
///
/// # Errors
/// A file cannot be read, or is no program for Linux.
pub(super) fn offered(paths: &[PathBuf]) -> Result<Vec<Program>> {
    let mut programs = Vec::new();
    for path in paths {
        let program = read(path)?;
        programs.push(program.with_context(|| {
            format!(
                "{} is not a binary for Linux on x86_64 or aarch64",
                path.display()
            )
        })?);
    }
    let own = std::env::current_exe()
        .and_then(std::fs::canonicalize)
        .context("cannot find the path of the swarmlet binary")?;
    let given = programs.len();
    programs.extend(read(&own)?);
    for path in of_release(&own) {
        programs.extend(read(&path)?);
    }
    // A static program runs on more hosts.
    programs[given..].sort_by_key(|program| program.loader.is_some());
    Ok(programs)
}

/// The Linux programs of this version: in the directory of this program, or where `install.sh` puts them.
fn of_release(own: &Path) -> Vec<PathBuf> {
    let installed = own
        .ancestors()
        .nth(2)
        .map(|prefix| prefix.join("lib/swarmlet"));
    let directories = own.parent().into_iter().chain(installed.as_deref());
    let names = ["amd64", "arm64"].map(|one| format!("swarmlet-{OWN_VERSION}-linux-{one}"));
    directories
        .flat_map(|directory| names.iter().map(|name| directory.join(name)))
        .filter(|path| path.exists())
        .collect()
}

fn read(path: &Path) -> Result<Option<Program>> {
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(!bytes.is_empty(), "{} is empty", path.display());
    Ok(elf::machine(&bytes).map(|machine| Program {
        loader: elf::loader(&bytes).map(str::to_owned),
        machine,
        sha256: hexadecimal(digest(&SHA256, &bytes).as_ref()),
        bytes,
    }))
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Decides what to do with the program of a host.
///
/// # Errors
/// The host cannot get a program that fits.
pub(super) fn delivery(facts: &Facts, programs: &[Program]) -> Result<Delivery, Failure> {
    let machine = facts.machine.as_str();
    if facts.system != "Linux" {
        return Err(Failure::new(
            format!("the host runs {}", facts.system),
            "swarmlet needs Linux",
        ));
    }
    let fitting = programs.iter().position(|one| one.machine == machine);
    let Some(installed) = &facts.program else {
        if !facts.has_systemd {
            return Err(Failure::new(
                "systemd is not running on this host",
                "install swarmlet manually (docs/guides/install.md#without-systemd)",
            ));
        }
        return fitting
            .map(Delivery::Install)
            .ok_or_else(|| missing(machine));
    };
    if programs.iter().any(|one| one.sha256 == installed.sha256) {
        return Ok(Delivery::Keep);
    }
    let version = &installed.version;
    match numbers(version).cmp(&numbers(OWN_VERSION)) {
        std::cmp::Ordering::Greater => Err(Failure::new(
            format!(
                "the host has swarmlet {version}, which is newer than this command ({OWN_VERSION})"
            ),
            format!("install swarmlet {version} on this computer"),
        )),
        // Another build of the same version. The package's file belongs to the package.
        std::cmp::Ordering::Equal if facts.is_packaged || fitting.is_none() => Ok(Delivery::Keep),
        std::cmp::Ordering::Less if facts.is_packaged => Err(Failure::new(
            format!("the host has the package of swarmlet {version}"),
            format!("upgrade the package to {OWN_VERSION}"),
        )),
        _ => fitting
            .map(Delivery::Upgrade)
            .ok_or_else(|| missing(machine)),
    }
}

fn missing(machine: &str) -> Failure {
    Failure::new(
        format!("this swarmlet binary does not run on the host ({machine})"),
        format!(
            "run install.sh with --client on this computer to get the Linux binaries, or pass a binary for Linux on \
             {machine} with --binary"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::super::facts::Installed;
    use super::*;

    fn program(machine: &'static str, sha256: &str) -> Program {
        Program {
            bytes: Vec::new(),
            loader: None,
            machine,
            sha256: sha256.to_owned(),
        }
    }

    #[test]
    fn a_host_gets_the_program_for_its_processor() {
        let programs = [program("aarch64", "a"), program("x86_64", "x")];
        let check = |machine: &str, installed: Option<(&str, &str)>, is_packaged, expected| {
            let facts = Facts {
                system: "Linux".to_owned(),
                machine: machine.to_owned(),
                has_systemd: true,
                is_packaged,
                program: installed.map(|(version, sha256)| Installed {
                    version: version.to_owned(),
                    sha256: sha256.to_owned(),
                }),
                ..Facts::default()
            };
            let found = delivery(&facts, &programs);
            let found = found.map_err(|failure| failure.reason);
            assert_eq!(found.as_ref().map_err(String::as_str), expected);
        };
        check("x86_64", None, false, Ok(&Delivery::Install(1)));
        check("aarch64", None, false, Ok(&Delivery::Install(0)));
        let other = "this swarmlet binary does not run on the host (riscv64)";
        check("riscv64", None, false, Err(other));
        let (own, older, newer) = (OWN_VERSION, "0.0.9", "1000.0.0");
        check("x86_64", Some((own, "x")), false, Ok(&Delivery::Keep));
        check("x86_64", Some((own, "y")), false, Ok(&Delivery::Upgrade(1)));
        check("x86_64", Some((own, "y")), true, Ok(&Delivery::Keep));
        check("riscv64", Some((own, "y")), false, Ok(&Delivery::Keep));
        check("riscv64", Some((older, "y")), false, Err(other));
        check(
            "x86_64",
            Some((older, "y")),
            false,
            Ok(&Delivery::Upgrade(1)),
        );
        let package = "the host has the package of swarmlet 0.0.9";
        check("x86_64", Some((older, "y")), true, Err(package));
        let ahead = format!(
            "the host has swarmlet {newer}, which is newer than this command ({OWN_VERSION})"
        );
        check("x86_64", Some((newer, "y")), false, Err(&ahead));
    }

    #[test]
    fn hosts_without_linux_or_systemd_are_refused() {
        let check = |system: &str, has_systemd, expected: &str| {
            let facts = Facts {
                system: system.to_owned(),
                machine: "x86_64".to_owned(),
                has_systemd,
                ..Facts::default()
            };
            let failure = delivery(&facts, &[program("x86_64", "x")]).unwrap_err();
            assert_eq!(failure.reason, expected);
        };
        check("FreeBSD", true, "the host runs FreeBSD");
        check("Linux", false, "systemd is not running on this host");
    }

    #[test]
    fn this_program_is_offered() {
        let own = offered(&[]).unwrap();
        assert_eq!(own[0].machine, std::env::consts::ARCH);
        assert_eq!(own[0].sha256.len(), 64);
        let text = offered(&["Cargo.toml".into()]).map(drop).unwrap_err();
        assert!(
            text.to_string().contains("not a binary for Linux"),
            "{text}"
        );
    }

    #[test]
    fn programs_of_the_same_release_are_found() {
        let prefix = tempfile::tempdir().unwrap();
        let paths = [
            format!("bin/swarmlet-{OWN_VERSION}-linux-amd64"),
            format!("lib/swarmlet/swarmlet-{OWN_VERSION}-linux-arm64"),
            "lib/swarmlet/swarmlet-0.0.1-linux-amd64".to_owned(),
        ]
        .map(|path| prefix.path().join(path));
        for path in &paths {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        assert_eq!(of_release(&prefix.path().join("bin/swarmlet")), paths[..2]);
    }
}
