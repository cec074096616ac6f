//! The files of installed Debian packages, for container images.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{ErrorKind, Write},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

/// Packages that servers and clients do not load when they run in a container, with everything that
/// only these depend on. PostgreSQL uses LLVM only to compile expensive queries.
const LEFT_OUT: [&str; 6] = [
    "adduser",
    "debconf",
    "libllvm",
    "locales",
    "logrotate",
    "perl",
];

/// Parts of paths that no program needs. Without `llvmjit.so`, PostgreSQL does not try to load LLVM.
const UNUSED: [&str; 7] = [
    "/usr/share/doc/",
    "/usr/share/info/",
    "/usr/share/lintian/",
    "/usr/share/locale/",
    "/usr/share/man/",
    "/bitcode/",
    "/llvmjit",
];

/// Files and directories that no package lists, because its installation creates them.
const CREATED: [&str; 4] = [
    "/etc/group",
    "/etc/nsswitch.conf",
    "/etc/passwd",
    "/var/lib/redis",
];

/// Links from the root directory into `/usr`, on Debian and Ubuntu.
const LINKS: [&str; 4] = ["bin", "lib", "lib64", "sbin"];

/// The paths of all files of `packages` and of the packages that they depend on.
///
/// # Errors
///
/// If one of the packages is not installed, or this system does not use them.
pub(crate) fn files(packages: &[&str]) -> Result<BTreeSet<PathBuf>> {
    let format = "${Package}\t${binary:Package}\t${Architecture}\t${db:Status-Status}\t\
        ${Provides}\t${Pre-Depends}, ${Depends}\n";
    let known = run("dpkg-query", &["--show", "--showformat", format])?;
    let native = run("dpkg", &["--print-architecture"])?;
    let names = with_dependencies(packages, &known, native.trim())?;
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let listed = run("dpkg", &[&["--listfiles"], &names[..]].concat())?;
    Ok(listed
        .lines()
        .chain(CREATED)
        .filter(|path| path.starts_with('/') && *path != "/.")
        .map(below_usr)
        .filter(|path| !UNUSED.iter().any(|unused| path.contains(unused)))
        .map(PathBuf::from)
        .collect())
}

/// The directory with the programs of the installed PostgreSQL, whose name contains a version.
pub(crate) fn postgresql(files: &BTreeSet<PathBuf>) -> Result<&Path> {
    let server = files.iter().find(|path| path.ends_with("bin/postgres"));
    let server = server.context("the package postgresql has no program postgres")?;
    server.parent().context("a program without a directory")
}

/// Packs files of this machine with their owners and permissions.
pub(crate) fn pack<W: Write>(files: &BTreeSet<PathBuf>, into: W) -> Result<W> {
    let mut archive = tar::Builder::new(into);
    archive.follow_symlinks(false);
    for link in LINKS {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_size(0);
        header.set_mode(0o777);
        archive.append_link(&mut header, link, format!("usr/{link}"))?;
    }
    for path in files {
        match fs::symlink_metadata(path) {
            // An administrator can tell dpkg not to install documentation and translations.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            metadata => metadata.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let name = path.strip_prefix("/")?;
        archive
            .append_path_with_name(path, name)
            .with_context(|| format!("cannot pack {}", path.display()))?;
    }
    archive.into_inner().context("cannot end the archive")
}

/// The names of `packages` and of all packages that they depend on, as dpkg wants them.
fn with_dependencies(packages: &[&str], known: &str, native: &str) -> Result<BTreeSet<String>> {
    let mut installed = BTreeMap::new();
    let mut providers: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for line in known.lines() {
        let fields: Vec<_> = line.split('\t').collect();
        let [package, name, architecture, status, provides, depends] = fields[..] else {
            continue;
        };
        if status != "installed" || (architecture != native && architecture != "all") {
            continue;
        }
        installed.insert(package, (name, depends));
        for virtual_package in names(provides) {
            providers.entry(virtual_package).or_default().push(package);
        }
    }
    let missing: Vec<_> = packages
        .iter()
        .filter(|package| !installed.contains_key(*package))
        .copied()
        .collect();
    ensure!(
        missing.is_empty(),
        "not installed: {}; run integration-tests/install-prerequisites long",
        missing.join(", ")
    );

    let mut found = BTreeSet::new();
    let mut open = packages.to_vec();
    while let Some(package) = open.pop() {
        if LEFT_OUT
            .iter()
            .any(|left_out| package.starts_with(left_out))
        {
            continue;
        }
        if let Some((name, depends)) = installed.get(package) {
            if found.insert((*name).to_owned()) {
                open.extend(names(depends));
            }
        } else if let Some(providers) = providers.get(package) {
            open.extend(providers);
        }
    }
    Ok(found)
}

/// The names in a list such as `libc6 (>= 2.34), python3:any | python3-minimal`.
fn names(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', '|'])
        .filter_map(|one| one.trim().split([' ', ':']).next())
        .filter(|name| !name.is_empty())
}

/// Packages may still list files below the links of the root directory.
fn below_usr(path: &str) -> String {
    let first = path[1..].split('/').next().unwrap_or_default();
    match LINKS.contains(&first) {
        true => format!("/usr{path}"),
        false => path.to_owned(),
    }
}

fn run(program: &str, arguments: &[&str]) -> Result<String> {
    let output = Command::new(program).args(arguments).output();
    let output = output.with_context(|| {
        format!("cannot start {program}: images of packages need Debian or Ubuntu")
    })?;
    ensure!(
        output.status.success(),
        "{program} failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: &str = "\
app\tapp\tall\tinstalled\t\t, libc6 (>= 2.34), python3:any | python3-minimal, mail-server, debconf (>= 0.5)
libc6\tlibc6:amd64\tamd64\tinstalled\t\t, libgcc-s1
libc6\tlibc6:i386\ti386\tinstalled\t\t, libgcc-s1
libgcc-s1\tlibgcc-s1:amd64\tamd64\tinstalled\t\t, libc6
python3\tpython3\tamd64\tinstalled\t\t, 
postfix\tpostfix\tamd64\tinstalled\tmail-server, other (= 1)\t, 
debconf\tdebconf\tall\tinstalled\t\t, 
removed\tremoved\tall\tconfig-files\t\t, 
";

    #[test]
    fn dependencies_are_followed_to_their_end() {
        let found = with_dependencies(&["app"], KNOWN, "amd64").unwrap();
        let found: Vec<_> = found.iter().map(String::as_str).collect();
        let expected = [
            "app",
            "libc6:amd64",
            "libgcc-s1:amd64",
            "postfix",
            "python3",
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn a_missing_package_is_named() {
        let error = with_dependencies(&["app", "removed"], KNOWN, "amd64").unwrap_err();
        assert!(
            error.to_string().contains("not installed: removed;"),
            "{error}"
        );
    }

    #[test]
    fn files_are_where_the_links_lead() {
        assert_eq!(below_usr("/lib64/ld.so"), "/usr/lib64/ld.so");
        assert_eq!(below_usr("/library/file"), "/library/file");
    }
}
