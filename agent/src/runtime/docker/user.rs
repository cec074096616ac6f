//! Finds the numbers of a container's user before it starts. Only the image knows those of names.

use std::io::Read;

use bollard::query_parameters::{DownloadFromContainerOptions, InspectContainerOptions};
use futures_util::stream::{StreamExt, TryStreamExt};

use super::{Answer, CALL_DEADLINE, DockerRuntime};
use crate::runtime::RuntimeError;
use crate::runtime::filling::User;

/// A list of users is read in this many parts of some KiB at most.
const MOST_PARTS: usize = 256;

impl DockerRuntime {
    /// The user of the service or of the image. An unknown name counts as root: the engine refuses to start with it.
    pub(super) async fn user_of(&self, id: &str) -> Result<User, RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        let call = client.inspect_container(id, None::<InspectContainerOptions>);
        let found = self.call(CALL_DEADLINE, call).await?.value()?;
        let text = found.config.and_then(|it| it.user).unwrap_or_default();
        let (user, group) = text.split_once(':').unwrap_or((text.as_str(), ""));
        if matches!(user, "" | "0" | "root") {
            return Ok(User::default());
        }
        let is_number = |text: &str| text.parse::<u32>().is_ok();
        let (mut users, mut groups) = (String::new(), String::new());
        if !is_number(user) || group.is_empty() {
            users = self.text_in(id, "/etc/passwd").await?;
        }
        if !is_number(group) && !group.is_empty() {
            groups = self.text_in(id, "/etc/group").await?;
        }
        Ok(resolve(user, group, &users, &groups))
    }

    /// The content of a file in a container; empty if there is none.
    async fn text_in(&self, id: &str, path: &str) -> Result<String, RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        let path = path.to_owned();
        let parts = client.download_from_container(id, Some(DownloadFromContainerOptions { path }));
        let call = parts.boxed().take(MOST_PARTS).try_collect::<Vec<_>>();
        Ok(match self.call(CALL_DEADLINE, call).await? {
            Answer::Value(parts) => first_file(&parts.concat()).unwrap_or_default(),
            Answer::Error(404, _) => String::new(),
            Answer::Error(_, reason) => {
                tracing::warn!(reason, "cannot read the users of a container");
                String::new()
            }
        })
    }
}

fn first_file(archive: &[u8]) -> Option<String> {
    let mut archive = tar::Archive::new(archive);
    let mut entry = archive.entries().ok()?.next()?.ok()?;
    let mut content = Vec::new();
    entry.read_to_end(&mut content).ok()?;
    Some(String::from_utf8_lossy(&content).into_owned())
}

/// Follows the rules of runc: a user without a group has that of its line in `/etc/passwd`, or else root's.
fn resolve(user: &str, group: &str, users: &str, groups: &str) -> User {
    let column = |list: &str, key: &str, column: usize| -> Option<u32> {
        let mut lines = list.lines().map(|line| line.split(':').collect::<Vec<_>>());
        let line = lines.find(|line| line.first() == Some(&key) || line.get(2) == Some(&key))?;
        line.get(column)?.parse().ok()
    };
    let uid = user.parse().ok().or_else(|| column(users, user, 2));
    let gid = match group {
        "" => column(users, user, 3),
        _ => group.parse().ok().or_else(|| column(groups, group, 2)),
    };
    User {
        uid: uid.unwrap_or_default(),
        gid: gid.unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_numbers_are_resolved() {
        let users = "root:x:0:0::/root:/bin/sh\n\nnode:x:1000:1001::/home/node:/bin/sh\n";
        for (user, group, uid, gid) in [
            ("node", "", 1000, 1001),
            ("1000", "", 1000, 1001),
            ("7", "", 7, 0),
            ("node", "staff", 1000, 50),
            ("7", "8", 7, 8),
            ("unknown", "", 0, 0),
        ] {
            let found = resolve(user, group, users, "staff:x:50:node\n");
            assert_eq!(found, User { uid, gid }, "{user}:{group}");
        }
    }
}
