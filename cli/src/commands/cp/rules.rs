//! The rules of `docker cp` for its two paths.

use anyhow::{Result, bail, ensure};
use swarmlet_proto::v1::CopyPath;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Download,
    Upload,
}

/// What a path names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    Nothing,
    /// Also a link.
    File,
    Directory,
}

impl From<&CopyPath> for Found {
    fn from(path: &CopyPath) -> Self {
        match (path.exists, path.is_directory) {
            (false, _) => Self::Nothing,
            (true, false) => Self::File,
            (true, true) => Self::Directory,
        }
    }
}

/// Where a copy goes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Plan {
    /// It must exist.
    pub(super) directory: String,
    /// The name of the copy in it. Without one, the directory gets the content of the source.
    pub(super) name: Option<String>,
}

/// Also returns the task or service, and the absolute path in its container.
pub(super) fn direction<'a>(
    source: &'a str,
    destination: &'a str,
) -> Result<(Direction, &'a str, String)> {
    let remote = |text: &'a str| {
        text.split_once(':')
            .filter(|(task, _)| !task.contains('/') && !task.starts_with('.'))
    };
    let (direction, (task, path), local) = match (remote(source), remote(destination)) {
        (Some(remote), None) => (Direction::Download, remote, destination),
        (None, Some(remote)) => (Direction::Upload, remote, source),
        (None, None) => {
            bail!("neither {source} nor {destination} is in a container: write one as SERVICE:PATH")
        }
        (Some(_), Some(_)) => bail!(
            "both {source} and {destination} are in containers: start a local path that has a colon with ./"
        ),
    };
    ensure!(
        ![task, path, local].contains(&""),
        "a name or a path is empty: expected SERVICE:PATH and a local path"
    );
    Ok((
        direction,
        task,
        format!("/{}", path.trim_start_matches('/')),
    ))
}

/// The name under which an absolute path is copied. `/` and `DIRECTORY/.` have none: only their content is copied.
pub(super) fn last_name(path: &str) -> Option<&str> {
    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()),
            name => names.push(name),
        }
    }
    names
        .pop()
        .filter(|_| !path.trim_end_matches('/').ends_with("/."))
}

/// `source` is absolute, and exists.
pub(super) fn plan(source: &str, found: Found, destination: &str, existing: Found) -> Result<Plan> {
    match (found, existing) {
        (_, Found::Directory) => {
            return Ok(Plan {
                directory: destination.to_owned(),
                name: last_name(source).map(str::to_owned),
            });
        }
        (Found::Directory, Found::File) => {
            bail!(
                "the directory {source} cannot replace the file {destination}: choose another destination"
            )
        }
        (Found::File, _) if destination.ends_with('/') || destination.ends_with("/.") => {
            bail!("the directory {destination} does not exist: create it, or specify a file")
        }
        _ => {}
    }
    let path = destination.trim_end_matches('/');
    let path = path.strip_suffix("/.").unwrap_or(path);
    let (directory, name) = match path.rsplit_once('/') {
        Some(("", name)) => ("/", name),
        Some(parts) => parts,
        None => (".", path),
    };
    Ok(Plan {
        directory: directory.to_owned(),
        name: Some(name.to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::Found::{Directory, File, Nothing};
    use super::*;

    #[test]
    fn exactly_one_path_is_in_a_container() {
        let download = (Direction::Download, "web.1", "/etc/a:b".to_owned());
        assert_eq!(direction("web.1:etc/a:b", "./c:d").unwrap(), download);
        assert_eq!(
            direction("-", "db:/").unwrap(),
            (Direction::Upload, "db", "/".to_owned())
        );
        for (source, destination) in [
            ("a", "/b:c"),
            ("a:/x", "b:/y"),
            ("a:", "."),
            (":/x", "."),
            ("a:/x", ""),
        ] {
            assert!(
                direction(source, destination).is_err(),
                "{source} {destination}"
            );
        }
    }

    #[test]
    fn copies_go_where_docker_puts_them() {
        for (source, found, destination, existing, expected) in [
            ("/a/f", File, "new", Nothing, ". new"),
            ("/a/f", File, "/old", File, "/ old"),
            ("/a/f", File, "d", Directory, "d f"),
            (
                "/a/f",
                File,
                "new/",
                Nothing,
                "the directory new/ does not exist",
            ),
            ("/a/d", Directory, "x/new/", Nothing, "x new"),
            ("/a/d/.", Directory, "x/new/.", Nothing, "x new"),
            (
                "/a/d",
                Directory,
                "old",
                File,
                "the directory /a/d cannot replace the file old",
            ),
            ("/a/d/", Directory, "e", Directory, "e d"),
            ("/a/d/..", Directory, "e", Directory, "e a"),
            ("/a/d/.", Directory, "e", Directory, "e (content)"),
            ("/", Directory, "e", Directory, "e (content)"),
        ] {
            let shown = match plan(source, found, destination, existing) {
                Ok(Plan { directory, name }) => {
                    format!("{directory} {}", name.as_deref().unwrap_or("(content)"))
                }
                Err(error) => error.to_string(),
            };
            assert_eq!(
                shown.split(':').next(),
                Some(expected),
                "{source} {destination}"
            );
        }
    }
}
