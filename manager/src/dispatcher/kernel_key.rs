//! The key with which the kernel paths of all nodes sign their connections.
//!
//! It is derived from the root key, which only managers have, and changes whenever a node is removed. Open connections
//! do not need it. While two nodes have different keys, the proxy and the relay take their new connections.

use ring::hmac;

use swarmlet_core::endpoints::KernelKey;
use swarmlet_core::state::State;

/// `None` until this manager has received the state.
pub(super) fn of(state: &State) -> Option<KernelKey> {
    let cluster = state.cluster()?;
    Some(derive(&cluster.root_ca.key, cluster.key_generation()))
}

/// Managers of different versions must arrive at the same key. The label sets it apart from the join secrets and the
/// key of backups, which workers must not learn.
fn derive(root_key: &[u8], generation: Option<[u64; 2]>) -> KernelKey {
    let root = hmac::Key::new(hmac::HMAC_SHA256, root_key);
    let mut label = b"swarmlet kernel path key".to_vec();
    label.extend(generation.into_iter().flatten().flat_map(u64::to_be_bytes));
    let tag = hmac::sign(&root, &label);
    let bytes = tag.as_ref().first_chunk();
    KernelKey(*bytes.expect("SHA-256 has more than 16 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected value is from Python's `hmac`.
    #[test]
    fn a_root_key_always_gives_the_same_kernel_key() {
        let expected = 0xb1eb_aacd_cac8_eaef_5ab5_7778_8615_077e_u128;
        assert_eq!(derive(b"root", None).0, expected.to_be_bytes());
        assert_ne!(derive(b"root", None), derive(b"other", None));
    }

    #[test]
    fn each_generation_has_its_own_key() {
        let keys = [None, Some([0, 0]), Some([0, 1]), Some([1, 0])].map(|it| derive(b"root", it).0);
        assert_eq!(std::collections::BTreeSet::from(keys).len(), 4);
    }
}
