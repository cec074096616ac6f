//! Who owns the files and directories of a relative path.
//!
//! Under Compose, they belong to the user who wrote the file, and `user: 1000` names that user. The number may differ on
//! the machine that deploys, so the container's user takes precedence, unless it is root. A container that starts as
//! root and then changes to another user meets the owner of the user's machine, as under Compose.
//!
//! Each user is served once. What a container does to the owner and the mode afterwards stays: PostgreSQL refuses a
//! directory that others may write to.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};

use rustix::fs::{XattrFlags, fsetxattr};
use rustix::io::Errno;
use rustix::process::geteuid;

/// The mode of a directory that the engine creates.
pub(super) const OF_THE_ENGINE: u32 = 0o755;

/// The attribute with the [`Claims`] of a file or a directory, as decimal numbers.
const CLAIMS: &str = "user.swarmlet.users";

/// A user with its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct User {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

/// An owner with permissions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Access {
    pub(crate) owner: User,
    pub(crate) mode: u32,
}

impl Access {
    /// The access of the user's machine as a container with this user gets it.
    pub(crate) fn for_user(self, user: User) -> Self {
        let owner = if user.uid == 0 { self.owner } else { user };
        Self { owner, ..self }
    }
}

/// What a file or a directory is to the task that starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// A file that was just written.
    New,
    /// The directory that its container mounts.
    Mounted,
    /// Anything else.
    Inner,
}

/// What earlier starts have done.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Claims {
    /// The mode on the user's machine.
    mode: u32,
    /// The users that were served.
    users: Vec<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct State {
    access: Access,
    is_directory: bool,
    claims: Option<Claims>,
}

/// Sets the owner and the mode of a file.
pub(crate) fn give(file: &File, access: Access) -> io::Result<()> {
    // Without root, the engine maps the daemon's user to root.
    if geteuid().is_root() {
        fchown(file, Some(access.owner.uid), Some(access.owner.gid))?;
    }
    file.set_permissions(Permissions::from_mode(access.mode))
}

/// Gives a file or a directory in a volume the access that it has on the user's machine, and lets `writer` write to it.
pub(super) fn settle(
    file: &File,
    sent: Access,
    writer: Option<User>,
    role: Role,
) -> io::Result<()> {
    let found = file.metadata()?;
    let is_own = found.uid() == geteuid().as_raw();
    let owner = User {
        uid: if is_own { 0 } else { found.uid() },
        gid: found.gid(),
    };
    let mode = found.mode() & 0o7777;
    let before = State {
        access: Access { owner, mode },
        is_directory: found.is_dir(),
        claims: claims(file).filter(|_| role != Role::New),
    };
    let after = decide(&before, sent, writer, role);
    if after.access != before.access {
        give(file, after.access)?;
    }
    let Some(Claims { mode, users }) = after.claims.filter(|it| before.claims.as_ref() != Some(it))
    else {
        return Ok(());
    };
    let numbers: Vec<String> = [mode].iter().chain(&users).map(u32::to_string).collect();
    match fsetxattr(
        file,
        CLAIMS,
        numbers.join(" ").as_bytes(),
        XattrFlags::empty(),
    ) {
        // The second is that of a read-only file and a daemon without root. Later users are then not served.
        Err(Errno::NOTSUP | Errno::ACCESS) => Ok(()),
        saved => Ok(saved?),
    }
}

fn claims(file: &File) -> Option<Claims> {
    let text = String::from_utf8(super::attribute(file, CLAIMS)?).ok()?;
    let mut numbers = text.split(' ').map(|number| number.parse::<u32>().ok());
    Some(Claims {
        mode: numbers.next()??,
        users: numbers.collect::<Option<_>>()?,
    })
}

fn decide(found: &State, sent: Access, writer: Option<User>, role: Role) -> State {
    let mut access = found.access;
    let mut claims = match found.claims.clone() {
        Some(claims) => claims,
        None if role == Role::New || (found.is_directory && access.owner.uid == 0) => {
            access.owner = sent.owner;
            let mode = if role == Role::New {
                access.mode
            } else {
                OF_THE_ENGINE
            };
            let users = Vec::new();
            Claims { mode, users }
        }
        // It belongs to a container.
        None => return found.clone(),
    };
    if access.mode == claims.mode {
        access.mode = sent.mode;
    }
    claims.mode = sent.mode;
    let wanted = writer.map(|writer| sent.for_user(writer).owner);
    if let Some(wanted) = wanted.filter(|it| it.uid != 0 && !claims.users.contains(&it.uid)) {
        if claims.users.is_empty() && [0, sent.owner.uid].contains(&access.owner.uid) {
            access.owner = wanted;
        } else if claims.users.contains(&access.owner.uid) && access.mode == sent.mode {
            // Several users write here. Only the containers that mount the volume can reach it.
            if found.is_directory {
                access.mode |= 0o777;
            } else if access.mode & 0o204 == 0o204 {
                access.mode |= 0o666;
            }
            // A database must own its directory.
            if role == Role::Mounted && writer == Some(wanted) {
                access.owner = wanted;
            }
        }
        claims.users.push(wanted.uid);
    }
    State {
        access,
        is_directory: found.is_directory,
        claims: Some(claims),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(uid: u32, mode: u32) -> Access {
        let owner = User { uid, gid: uid };
        Access { owner, mode }
    }

    fn directory(uid: u32, mode: u32) -> State {
        State {
            access: access(uid, mode),
            is_directory: true,
            claims: None,
        }
    }

    /// Starts containers with these users, one after the other.
    fn started(state: State, sent: Access, users: &[u32]) -> State {
        users.iter().fold(state, |state, &uid| {
            decide(&state, sent, Some(User { uid, gid: uid }), Role::Mounted)
        })
    }

    #[test]
    fn every_writer_can_write() {
        for (sent, users, expected) in [
            (access(501, 0o750), &[1000][..], access(1000, 0o750)),
            (access(0, 0o755), &[0, 1000, 1000], access(1000, 0o755)),
            (access(1000, 0o755), &[0], access(1000, 0o755)),
            (access(1000, 0o755), &[0, 1000], access(1000, 0o755)),
            (access(0, 0o755), &[1000, 999, 1000], access(999, 0o777)),
            (access(1000, 0o755), &[101, 0], access(101, 0o777)),
        ] {
            let found = started(directory(0, 0o755), sent, users);
            assert_eq!(found.access, expected, "{users:?}");
        }
    }

    #[test]
    fn a_reader_takes_nothing_from_a_later_writer() {
        let sent = access(501, 0o755);
        let read = decide(&directory(0, 0o755), sent, None, Role::Mounted);
        assert_eq!(started(read, sent, &[1000]).access, access(1000, 0o755));
    }

    #[test]
    fn what_a_container_has_set_stays() {
        let (sent, own) = (access(1000, 0o755), access(999, 0o700));
        assert_eq!(started(directory(999, 0o700), sent, &[0, 5]).access, own);
        let mut state = started(directory(0, 0o755), sent, &[999]);
        state.access = own;
        assert_eq!(started(state, access(1, 0o775), &[0, 999, 5]).access, own);
    }

    #[test]
    fn a_new_mode_on_the_users_machine_arrives() {
        let state = started(directory(0, 0o755), access(0, 0o755), &[0]);
        assert_eq!(started(state, access(0, 0o777), &[0]).access.mode, 0o777);
    }
}
