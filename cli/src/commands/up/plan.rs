//! Decides what becomes of the hosts: to which cluster they belong, and in which role.

use swarmlet_core::model::Role;

use super::facts::Member;
use crate::remote::{Failure, SshHost};

/// The number of managers that survives the loss of one.
const MANAGERS: usize = 3;

/// The cluster that the hosts are to belong to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Home {
    /// A new one.
    New,
    /// That of the hosts which belong to one already.
    OfHosts,
    /// The one that commands use by default.
    Default,
}

/// What becomes of the node of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    /// It is a member and remains as it is.
    Stay(Role),
    /// It is the first of a new cluster.
    Create,
    Join(Role),
    /// It is a worker of the cluster.
    Promote,
}

impl Change {
    /// Whether the host belongs to no cluster yet.
    pub(super) fn is_new(self) -> bool {
        matches!(self, Self::Create | Self::Join(_))
    }

    /// Whether the node is a manager afterwards.
    pub(super) fn is_manager(self) -> bool {
        !matches!(self, Self::Stay(Role::Worker) | Self::Join(Role::Worker))
    }
}

/// A host, and its node if it belongs to a cluster.
pub(super) type Seen<'a> = (&'a SshHost, Option<&'a Member>);

/// What the user wants, apart from the hosts.
pub(super) struct Wish<'a> {
    /// The identifier of the saved cluster, if known.
    pub(super) saved: Option<&'a str>,
    /// Whether commands use a cluster by default.
    pub(super) has_default: bool,
    /// Whether a separate cluster is to be created.
    pub(super) new: bool,
}

/// Chooses the cluster.
///
/// # Errors
/// Hosts of other clusters, with the reason.
pub(super) fn home<'a>(
    hosts: &[Seen<'a>],
    wish: &Wish<'_>,
) -> Result<Home, Vec<(&'a SshHost, Failure)>> {
    let members = hosts.iter();
    let mut members = members.filter_map(|(host, member)| Some((*host, (*member)?)));
    let Some((first, member)) = members.next() else {
        return Ok(match wish.has_default && !wish.new {
            true => Home::Default,
            false => Home::New,
        });
    };
    let cluster = &member.cluster;
    let leave = |host: &SshHost| {
        format!("omit this host; to remove it from its cluster first, run `swarmlet down {host}`")
    };
    if wish.new {
        let what = "the host belongs to a cluster, so it cannot become part of a new one";
        let all = std::iter::once((first, member)).chain(members);
        let refused = all.map(|(host, _)| (host, Failure::new(what, leave(host))));
        return Err(refused.collect());
    }
    let others: Vec<_> = members
        .filter(|(_, member)| member.cluster != *cluster)
        .map(|(host, _)| {
            let what = format!("the host belongs to a different cluster than {first}");
            (host, Failure::new(what, leave(host)))
        })
        .collect();
    if !others.is_empty() {
        return Err(others);
    }
    let adds = hosts.iter().any(|(_, member)| member.is_none());
    if adds && wish.saved.is_some_and(|saved| saved != cluster) {
        let what = "the host belongs to a different cluster than the saved one";
        let remedy = "omit this host; to forget the saved cluster first, run `swarmlet context rm`";
        return Err(vec![(first, Failure::new(what, remedy))]);
    }
    Ok(Home::OfHosts)
}

/// Decides what becomes of each host. `roles` has those of members, and `managers` is the number of managers in the
/// cluster.
///
/// The first hosts become managers until there are three. If the hosts do not suffice for that, a new cluster gets
/// one manager, and an existing one keeps its own: two managers are worse than one, because both must run.
/// Without a new host, nothing changes.
pub(super) fn changes(roles: &[Option<Role>], managers: usize) -> Vec<Change> {
    let has_new = roles.iter().any(Option::is_none);
    let candidates = roles.iter().filter(|role| **role != Some(Role::Manager));
    let candidates = candidates.count();
    let mut wanted = match MANAGERS.saturating_sub(managers) {
        _ if !has_new => 0,
        missing if missing <= candidates => missing,
        _ => usize::from(managers == 0),
    };
    let mut creates = managers == 0;
    let mut change = |role: &Option<Role>| {
        if *role == Some(Role::Manager) {
            return Change::Stay(Role::Manager);
        }
        let is_manager = wanted > 0;
        wanted = wanted.saturating_sub(1);
        match (role, is_manager) {
            (Some(_), true) => Change::Promote,
            (Some(role), false) => Change::Stay(*role),
            (None, true) if std::mem::take(&mut creates) => Change::Create,
            (None, true) => Change::Join(Role::Manager),
            (None, false) => Change::Join(Role::Worker),
        }
    };
    roles.iter().map(&mut change).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the changes of hosts: `m` is a manager, `w` a worker, `-` is in no cluster. In the result, `C` creates
    /// the cluster, `M` and `W` join it, and `P` is promoted.
    #[track_caller]
    fn check(hosts: &str, managers: usize, expected: &str) {
        let roles = hosts.chars().map(|host| match host {
            'm' => Some(Role::Manager),
            'w' => Some(Role::Worker),
            _ => None,
        });
        let found = changes(&roles.collect::<Vec<_>>(), managers);
        let found = found.into_iter().map(|change| match change {
            Change::Stay(Role::Manager) => 'm',
            Change::Stay(Role::Worker) => 'w',
            Change::Create => 'C',
            Change::Join(Role::Manager) => 'M',
            Change::Join(Role::Worker) => 'W',
            Change::Promote => 'P',
        });
        assert_eq!(found.collect::<String>(), expected, "{hosts}");
    }

    #[test]
    fn the_first_three_hosts_become_managers() {
        check("-", 0, "C");
        check("--", 0, "CW");
        check("---", 0, "CMM");
        check("-----", 0, "CMMWW");
    }

    #[test]
    fn further_hosts_make_the_managers_three_or_are_workers() {
        check("-", 3, "W");
        check("-", 1, "W");
        check("--", 1, "MM");
        check("m---", 1, "mMMW");
        check("mw-", 1, "mPM");
        // An earlier call was cut off.
        check("mm-", 2, "mmM");
        check("-", 2, "M");
        check("m-", 5, "mW");
    }

    #[test]
    fn a_repeated_call_changes_nothing() {
        check("mmm", 3, "mmm");
        check("mmmww", 3, "mmmww");
        check("mw", 1, "mw");
        // The user has demoted two of them.
        check("mww", 1, "mww");
    }

    #[test]
    fn hosts_belong_to_one_cluster() {
        let names: Vec<SshHost> = ["a", "b", "c"].map(|name| name.parse().unwrap()).into();
        let check = |clusters: [&str; 3], saved: &str, new: bool, expected: Result<Home, &str>| {
            let member = |cluster: &str| Member {
                cluster: cluster.to_owned(),
                node: "n".to_owned(),
                role: Role::Manager,
            };
            let members = clusters.map(|cluster| (!cluster.is_empty()).then(|| member(cluster)));
            let seen: Vec<Seen<'_>> = names
                .iter()
                .zip(members.iter().map(Option::as_ref))
                .collect();
            let wish = Wish {
                saved: Some(saved).filter(|saved| !saved.is_empty()),
                has_default: !saved.is_empty(),
                new,
            };
            let found = home(&seen, &wish).map_err(|refused| {
                let refused = refused
                    .iter()
                    .map(|(host, failure)| format!("{host}: {}", failure.reason));
                refused.collect::<Vec<_>>().join(", ")
            });
            assert_eq!(
                found.as_ref().map_err(String::as_str),
                expected.as_ref().map_err(|text| *text)
            );
        };
        check(["", "", ""], "", false, Ok(Home::New));
        check(["", "", ""], "x", false, Ok(Home::Default));
        check(["", "", ""], "x", true, Ok(Home::New));
        check(["x", "", "x"], "x", false, Ok(Home::OfHosts));
        check(["x", "", "x"], "", false, Ok(Home::OfHosts));
        let other = "c: the host belongs to a different cluster than a";
        check(["x", "", "y"], "x", false, Err(other));
        let other = "b: the host belongs to a different cluster than the saved one";
        check(["", "y", "y"], "x", false, Err(other));
        // Nothing is added, so this only changes the saved cluster.
        check(["y", "y", "y"], "x", false, Ok(Home::OfHosts));
        let part = "the host belongs to a cluster, so it cannot become part of a new one";
        check(["", "", "x"], "x", true, Err(&format!("c: {part}")));
    }
}
