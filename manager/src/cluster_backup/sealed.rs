//! The backup key, and the state as a sealed backup.
//!
//! The key is derived from the root key, like the join secrets. That reveals nothing new, because a backup contains the
//! root key. The state therefore stores no second secret, and every copy of a cluster, however old, has the same key.

use std::io::{self, Write};
use std::time::{Duration, SystemTime};

use bech32::{Bech32, Hrp};
use ring::hmac;
use swarmlet_archive::sealed::{Header, Key, Kind, Summary, Writer};
use swarmlet_core::state::State;
use tonic::Status;
use zeroize::Zeroizing;

use crate::status;

/// The key of all backups of a cluster: those of its state, and those of its volumes.
///
/// A command that has written a backup calls `commands::backup_key::tell_once` of `cli`.
///
/// # Errors
/// This manager has not received the state yet.
pub(crate) fn key(state: &State) -> Result<Key, Status> {
    let cluster = state.cluster().ok_or_else(status::not_leader)?;
    Ok(derive(&cluster.root_ca.key))
}

/// Changing this function would lock every cluster out of its backups.
fn derive(root_key: &[u8]) -> Key {
    let root = hmac::Key::new(hmac::HMAC_SHA256, root_key);
    let secret = hmac::sign(&root, b"swarmlet backup key");
    // age accepts a given secret only as text.
    let prefix = Hrp::parse_unchecked("age-secret-key-");
    let text = bech32::encode_upper::<Bech32>(prefix, secret.as_ref());
    let text = Zeroizing::new(text.expect("32 bytes fit into a Bech32 string"));
    text.parse().expect("any 32 bytes are an X25519 secret")
}

/// Writes one sealed backup of the cluster, and returns the output. This blocks.
///
/// # Errors
/// The output fails, or this manager has not received the state yet.
pub(crate) fn write<W: Write>(state: &State, output: W) -> io::Result<(W, Summary)> {
    let missing = || io::Error::other("this manager has no copy of the cluster's state yet");
    let cluster = state.cluster().ok_or_else(missing)?;
    let header = Header {
        kind: Kind::Cluster,
        cluster: cluster.id.to_string(),
        name: String::new(),
        time: SystemTime::UNIX_EPOCH + Duration::from_millis(crate::clock::now().0),
        labels: [].into(),
    };
    let mut writer = Writer::new(output, &derive(&cluster.root_ca.key), &header)?;
    writer.write_all(&Zeroizing::new(swarmlet_proto::encode_snapshot(state)))?;
    writer.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected value is from Python's `hmac` and a separate Bech32 encoder.
    #[test]
    fn a_root_key_always_gives_the_same_backup_key() {
        assert_eq!(
            *derive(b"root").to_text(),
            "AGE-SECRET-KEY-162FLG0ED9YSMX6RREVV707VW3ZSUJL9FD5RWLH6RYYV5FEHRLTYS472WYY"
        );
        assert_ne!(derive(b"root").public(), derive(b"other").public());
    }
}
