//! Compares the networks of the files with those of the cluster.

use anyhow::{Result, bail};
use swarmlet_core::model::{Forward, NAMESPACE_LABEL, NetworkSpec};

use crate::commands::network::unencrypted;

/// What a deployment does to networks.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Compared {
    /// The networks that are new, or get another `forward`.
    pub(super) put: Vec<NetworkSpec>,
    pub(super) warnings: Vec<String>,
}

/// # Errors
/// A network belongs to another stack, or exists with a setting that cannot change.
pub(super) fn compare(wanted: &[NetworkSpec], existing: &[&NetworkSpec]) -> Result<Compared> {
    let mut compared = Compared::default();
    for spec in wanted {
        let name = &spec.name;
        let old = existing.iter().copied().find(|one| one.name == *name);
        let new = old.unwrap_or(spec).with_forward(spec.forward);
        let owner = new.labels.get(NAMESPACE_LABEL);
        if owner != spec.labels.get(NAMESPACE_LABEL) {
            let owner = owner.map_or("no stack".to_owned(), |stack| format!("stack {stack}"));
            bail!(
                "network {name} already exists, and belongs to {owner}: to give this stack its own network, put \
                 ${{COMPOSE_PROJECT_NAME}} into the network's `name`; to join the existing one, declare it `external: true`"
            );
        }
        if !new.satisfies(spec) {
            bail!(
                "network {name} already exists with different settings: rename it in the Compose file; to remove it \
                 instead, run `swarmlet network rm {name}`"
            );
        }
        if new != *spec {
            compared.warnings.push(format!(
                "network {name} already exists with a different MTU: rename it in the Compose file to apply the new \
                 MTU"
            ));
        }
        if old == Some(&new) {
            continue;
        }
        compared.warnings.extend(unencrypted(&new));
        if old.is_some_and(|old| old.forward == Forward::Kernel) {
            compared.warnings.push(format!(
                "network {name} encrypts only new connections: restart its services to close the unencrypted kernel \
                 path connections"
            ));
        }
        compared.put.push(new);
    }
    Ok(compared)
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::Forward::{Auto, Kernel, Proxy};

    use super::*;

    fn back(forward: Forward, mtu: Option<u32>) -> NetworkSpec {
        NetworkSpec {
            name: "back".to_owned(),
            forward,
            mtu,
            ..NetworkSpec::default()
        }
    }

    #[track_caller]
    fn check(old: Option<NetworkSpec>, new: NetworkSpec, put: &[NetworkSpec], warnings: &[&str]) {
        let found = compare(&[new], &old.iter().collect::<Vec<_>>()).unwrap();
        assert_eq!(found.put, put);
        assert_eq!(found.warnings.len(), warnings.len(), "{found:?}");
        for (found, expected) in found.warnings.iter().zip(warnings) {
            assert!(found.contains(expected), "{found}");
        }
    }

    #[test]
    fn the_kernel_path_is_switched_in_place_and_with_a_warning() {
        let (proxy, kernel) = (|| back(Proxy, None), || back(Kernel, None));
        check(None, proxy(), &[proxy()], &[]);
        check(None, kernel(), &[kernel()], &["not encrypted"]);
        check(Some(proxy()), proxy(), &[], &[]);
        check(Some(back(Auto, None)), proxy(), &[proxy()], &[]);
        check(Some(kernel()), kernel(), &[], &[]);
        check(Some(proxy()), kernel(), &[kernel()], &["not encrypted"]);
        check(Some(kernel()), proxy(), &[proxy()], &["only new"]);
    }

    #[test]
    fn a_network_without_an_mtu_stays_without_one() {
        let old = || Some(back(Proxy, None));
        check(old(), back(Proxy, Some(1400)), &[], &["a different MTU"]);
        check(
            old(),
            back(Kernel, Some(1400)),
            &[back(Kernel, None)],
            &["a different MTU", "not encrypted"],
        );
    }

    #[test]
    fn no_advice_removes_the_network_of_others() {
        let of = |stack: &str| NetworkSpec {
            labels: [(NAMESPACE_LABEL.to_owned(), stack.to_owned())].into(),
            ..back(Proxy, None)
        };
        for (old, owner) in [(of("shop"), "stack shop"), (back(Proxy, None), "no stack")] {
            let error = compare(&[of("pr")], &[&old]).unwrap_err().to_string();
            assert!(error.contains(owner) && !error.contains("network rm"));
        }
    }

    #[test]
    fn no_other_setting_changes() {
        let error = compare(&[back(Kernel, None)], &[&back(Proxy, Some(1400))]).unwrap_err();
        assert!(error.to_string().contains("with different settings"));
    }
}
