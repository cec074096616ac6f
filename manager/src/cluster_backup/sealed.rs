//! The backup key, and the state as a sealed backup.
//!
//! The first key is derived from the root key, like the join secrets. That reveals nothing new, because a backup contains
//! the root key. Later keys are random, and are in the state: see `rotation.rs`.

use std::io::{self, Write};
use std::time::{Duration, SystemTime};

use bech32::{Bech32, Hrp};
use ring::hmac;
use swarmlet_archive::sealed::{Header, Key, Kind, Summary, Writer};
use swarmlet_core::model::BackupKey;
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
    let Some(key) = &cluster.backup_key else {
        return Ok(derive(&cluster.root_ca.key));
    };
    let key = key.text.parse();
    key.map_err(|_| Status::internal("the cluster's state has an invalid backup key"))
}

/// Gives the state of a backup the key that has opened it, if that one is newer. Otherwise, a cluster that is restored
/// from an older backup would write with a replaced key, and could not open later backups of volumes.
pub(super) fn with_newest_key(state: State, given: &Key) -> State {
    match key(&state) {
        Ok(own) if !own.opens(given) => {
            let text = given.succeeding(&own).to_text().to_string();
            state.with_backup_key(BackupKey { text })
        }
        _ => state,
    }
}

/// Changing this function would lock every cluster out of its backups.
pub(super) fn derive(root_key: &[u8]) -> Key {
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
    // The key of this very state, so that no backup contains a newer key than the one that opens it.
    let key = key(state).map_err(|status| io::Error::other(status.message()))?;
    let mut writer = Writer::new(output, &key, &header)?;
    let saved = swarmlet_core::selftest::hide(state);
    writer.write_all(&Zeroizing::new(swarmlet_proto::encode_snapshot(&saved)))?;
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
