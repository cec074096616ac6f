//! The key with which the kernel paths of all nodes sign their connections.
//!
//! It is derived from the root key, which all managers have and which never changes. So it needs no place in the
//! replicated state, and a new leader, a new join token or a restore leaves it as it is.

use ring::hmac;

use swarmlet_core::endpoints::KernelKey;
use swarmlet_core::state::State;

/// `None` until this manager has received the state.
pub(super) fn of(state: &State) -> Option<KernelKey> {
    Some(derive(&state.cluster()?.root_ca.key))
}

/// Managers of different versions must arrive at the same key. The label sets it apart from the join secrets and the
/// key of backups, which workers must not learn.
fn derive(root_key: &[u8]) -> KernelKey {
    let root = hmac::Key::new(hmac::HMAC_SHA256, root_key);
    let tag = hmac::sign(&root, b"swarmlet kernel path key");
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
        assert_eq!(derive(b"root").0, expected.to_be_bytes());
        assert_ne!(derive(b"root"), derive(b"other"));
    }
}
