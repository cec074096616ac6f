//! Compares versions of swarmlet.

/// The version of this program.
pub(crate) const OWN_VERSION: &str = env!("CARGO_PKG_VERSION");

/// The numbers of a version such as `0.10.2-rc1`.
pub(crate) fn numbers(version: &str) -> Vec<u64> {
    let release = version.split(['-', '+']).next().unwrap_or_default();
    release
        .split('.')
        .map_while(|part| part.parse().ok())
        .collect()
}

/// The warning for a command and a host with different versions. They may differ by one minor version.
///
/// A larger difference is not refused, because the command may be the only way to repair the cluster.
pub(crate) fn skew_warning(command: &str, host: &str) -> Option<String> {
    let minor = |version| numbers(version).first_chunk::<2>().copied();
    let (own, other) = (minor(command)?, minor(host)?);
    let advice = if own[0] != other[0] || own[1].abs_diff(other[1]) > 1 {
        format!(
            "the versions may differ by one minor version at most; install version {host} on this computer"
        )
    } else if own > other {
        // Protocol Buffers drop unknown fields without an error.
        "the host ignores newer options; upgrade the cluster with `swarmlet up`".to_owned()
    } else {
        return None;
    };
    Some(format!(
        "this command has version {command}, and the host has {host}: {advice}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_their_numbers() {
        assert_eq!(numbers("0.10.2-rc1"), [0, 10, 2]);
        assert!(numbers("0.10.0") > numbers("0.9.9"));
    }

    #[test]
    fn a_host_may_differ_by_one_minor_version() {
        let warning = |host| skew_warning("0.9.3", host);
        for host in ["0.9.0", "0.9.7", "0.10.1", ""] {
            assert_eq!(warning(host), None, "{host}");
        }
        assert!(warning("0.8.5").unwrap().contains("ignores newer options"));
        for host in ["0.7.9", "0.11.0", "1.9.3"] {
            assert!(warning(host).unwrap().contains("at most"), "{host}");
        }
    }
}
