//! Seals the node's secrets and configs on its disk, and the certificates in its routing table.
//!
//! ```text
//! files       the contents, sealed with a random key
//! files.key   the random key, sealed with a key that is derived from the node's private key
//! ```
//!
//! A node gets another private key with each certificate. Then only `files.key` changes: it contains the random key
//! twice until the next renewal, for the old and for the new private key ([`share_with`]).
//!
//! The random key is sealed for the new private key before that replaces the old one, so the node can open its files
//! after a crash at any point.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use prost::Message;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom, SystemRandom};
use swarmlet_core::endpoints::Table;
use swarmlet_core::model::FileId;
use swarmlet_proto::{durable, format, v1};
use zeroize::Zeroizing;

use super::Contents;
use crate::store::StoreError;

const FILES: &str = "files";
const KEY: &str = "files.key";
const TABLE: &str = "table";

const KEY_LEN: usize = 32;
const TAG_LEN: usize = 16;

/// Length of the random key in `files.key`.
const SEALED_KEY_LEN: usize = NONCE_LEN + KEY_LEN + TAG_LEN;

/// How often to read a file, and the pause between two attempts.
const ATTEMPTS: u32 = 5;
const PAUSE: Duration = Duration::from_millis(100);

/// What the key that is derived from the node's private key is for.
const PURPOSE: &[&[u8]] = &[b"swarmlet: secrets and configs of this node"];

/// Writes the sealed file.
#[derive(Clone)]
pub(crate) struct Vault {
    path: PathBuf,
    key: Arc<LessSafeKey>,
}

impl Vault {
    /// Opens the files in the agent's directory. What cannot be opened is missing, until a manager sends it again. This
    /// blocks.
    ///
    /// # Errors
    /// [`StoreError`] if the system provides no random numbers, or the file has a newer format.
    pub(crate) fn open(dir: &Path, node_key: &[u8]) -> Result<(Self, Contents), StoreError> {
        let path = dir.join(FILES);
        let failed = |source| StoreError::new(&path, source);
        let key = match random_key(dir, node_key) {
            Some(key) => key,
            None => new_key(dir, node_key).map_err(failed)?,
        };
        let key = aead_key(&key).map_err(failed)?;
        let contents = match read(&path) {
            Ok(sealed) => match open(&key, FILES, &sealed) {
                Some(marked) => match format::unmark(&marked) {
                    Ok(bytes) => decode(bytes),
                    Err(source) => return Err(StoreError::Newer { path, source }),
                },
                None => None,
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => Some(Contents::default()),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot read the secrets and configs");
                None
            }
        };
        if contents.is_none() {
            tracing::warn!(
                path = %path.display(),
                "the secrets and configs cannot be opened; a manager will send them again"
            );
        }
        let key = Arc::new(key);
        Ok((Self { path, key }, contents.unwrap_or_default()))
    }

    /// Replaces the sealed file.
    pub(crate) async fn save(&self, contents: Contents) -> Result<(), StoreError> {
        let (path, key) = (self.path.clone(), Arc::clone(&self.key));
        let written = tokio::task::spawn_blocking(move || {
            let sealed = seal(&key, FILES, &encode(contents))?;
            durable::replace(&path, &[&sealed])
        });
        let result = written
            .await
            .unwrap_or_else(|error| Err(io::Error::other(error)));
        result.map_err(|source| StoreError::new(&self.path, source))
    }

    /// Seals the passwords of a table, and its certificates with their keys. The rest stays readable for `doctor`.
    pub(crate) fn seal_table(&self, mut table: Arc<Table>) -> Result<Arc<Table>, StoreError> {
        // Most tables have none, and need not be copied.
        if table.https.certificates.is_empty()
            && table.https.challenges.is_empty()
            && table.https.passwords.is_empty()
        {
            return Ok(table);
        }
        let failed = |source| StoreError::new(&self.path.with_file_name(TABLE), source);
        for secret in secrets(Arc::make_mut(&mut table)) {
            *secret = seal(&self.key, TABLE, secret).map_err(failed)?;
        }
        Ok(table)
    }

    /// Opens what [`seal_table`](Self::seal_table) has sealed. Otherwise the whole table counts as missing: a node would
    /// keep an incomplete one, because it accepts only newer versions from managers.
    pub(crate) fn open_table(&self, mut table: Table) -> Option<Table> {
        for secret in secrets(&mut table) {
            let Some(plain) = open(&self.key, TABLE, secret) else {
                tracing::warn!(
                    "the saved certificates cannot be opened; a manager will send the table again"
                );
                return None;
            };
            *secret = plain.to_vec();
        }
        Some(table)
    }
}

fn secrets(table: &mut Table) -> impl Iterator<Item = &mut Vec<u8>> {
    let https = &mut table.https;
    let all = https.certificates.iter_mut().chain(&mut https.challenges);
    all.map(|certificate| &mut certificate.pem.0)
        .chain(https.passwords.iter_mut().map(|it| &mut it.content.0))
}

/// Makes the node's secrets and configs readable with another private key as well. Call this before that key replaces
/// the old one on the disk: then a crash at any point leaves files that the node can open. This blocks.
///
/// # Errors
/// If the key cannot be written.
pub fn share_with(dir: &Path, old: &[u8], new: &[u8]) -> io::Result<()> {
    let Some(key) = random_key(dir, old) else {
        // The node has no files, or cannot open them. The next agent creates a key.
        return Ok(());
    };
    let sealed = [old, new].map(|node_key| seal_key(&key, node_key));
    let [old, new] = sealed;
    durable::replace(&dir.join(KEY), &[&old?, &new?])
}

/// Reads a file. Repeats this after an error that may pass, such as a lack of descriptors, because secrets that cannot
/// be read are given up.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut attempt = 1;
    loop {
        match fs::read(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound && attempt < ATTEMPTS => {
                tracing::warn!(path = %path.display(), %error, "cannot read secrets, trying again");
            }
            result => return result,
        }
        attempt += 1;
        thread::sleep(PAUSE);
    }
}

/// Reads the random key; `None` if there is none that this private key opens.
fn random_key(dir: &Path, node_key: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let path = dir.join(KEY);
    let sealed = match read(&path) {
        Ok(sealed) => sealed,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot read the key of secrets and configs");
            return None;
        }
    };
    let derived = derived_key(node_key).ok()?;
    let mut copies = sealed.chunks_exact(SEALED_KEY_LEN);
    copies.find_map(|copy| open(&derived, KEY, copy))
}

/// Creates the random key. If it cannot be written, the files are only lost with the agent: a full disk must not keep
/// the node from running its tasks.
fn new_key(dir: &Path, node_key: &[u8]) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut key = Zeroizing::new(vec![0; KEY_LEN]);
    SystemRandom::new().fill(&mut key).map_err(unspecified)?;
    let path = dir.join(KEY);
    if let Err(error) = durable::replace(&path, &[&seal_key(&key, node_key)?]) {
        tracing::warn!(path = %path.display(), %error, "cannot write the key of secrets and configs");
    }
    Ok(key)
}

fn seal_key(key: &[u8], node_key: &[u8]) -> io::Result<Vec<u8>> {
    seal(&derived_key(node_key)?, KEY, key)
}

fn derived_key(node_key: &[u8]) -> io::Result<LessSafeKey> {
    let secret = Salt::new(HKDF_SHA256, &[]).extract(node_key);
    let derived = secret.expand(PURPOSE, &CHACHA20_POLY1305);
    let key = derived.map(UnboundKey::from).map_err(unspecified)?;
    Ok(LessSafeKey::new(key))
}

fn aead_key(key: &[u8]) -> io::Result<LessSafeKey> {
    let key = UnboundKey::new(&CHACHA20_POLY1305, key).map_err(unspecified)?;
    Ok(LessSafeKey::new(key))
}

/// Returns the nonce, the ciphertext and its tag. The name of the file is authenticated. Nonces are random: far fewer
/// than 2^32 files are sealed with one key.
fn seal(key: &LessSafeKey, name: &str, plain: &[u8]) -> io::Result<Vec<u8>> {
    let mut nonce = [0; NONCE_LEN];
    SystemRandom::new().fill(&mut nonce).map_err(unspecified)?;
    // The capacity is reserved at once. A vector that grows would leave plain copies in memory.
    let mut sealed = Vec::with_capacity(NONCE_LEN + plain.len() + TAG_LEN);
    sealed.extend_from_slice(&nonce);
    sealed.extend_from_slice(plain);
    let tag = key
        .seal_in_place_separate_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(name.as_bytes()),
            &mut sealed[NONCE_LEN..],
        )
        .map_err(unspecified)?;
    sealed.extend_from_slice(tag.as_ref());
    Ok(sealed)
}

/// Returns the plain bytes; `None` if the key is another one, or any bit has changed.
fn open(key: &LessSafeKey, name: &str, sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let (nonce, body) = sealed.split_at_checked(NONCE_LEN)?;
    let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
    let mut body = Zeroizing::new(body.to_vec());
    let aad = Aad::from(name.as_bytes());
    let length = key.open_in_place(nonce, aad, &mut body).ok()?.len();
    body.truncate(length);
    Some(body)
}

fn encode(contents: Contents) -> Zeroizing<Vec<u8>> {
    let files = contents
        .into_iter()
        .map(|(id, file)| v1::DeliveredFile::new(&id, file));
    let message = v1::Assignments {
        files: files.collect(),
        ..v1::Assignments::default()
    };
    let plain = Zeroizing::new(message.encode_to_vec());
    Zeroizing::new([&plain[..], &format::mark(format::CURRENT)].concat())
}

fn decode(bytes: &[u8]) -> Option<Contents> {
    let files = v1::Assignments::decode(bytes).ok()?.files.into_iter();
    files
        .map(|file| Some((FileId::parse(&file.id).ok()?, file.into_file()?)))
        .collect()
}

fn unspecified(_: ring::error::Unspecified) -> io::Error {
    io::Error::other("the system has no random numbers")
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::{Content, Delivered};

    use super::*;

    fn contents() -> Contents {
        Contents::from([
            (
                FileId::from_random(1),
                Delivered {
                    content: Content(b"c4n4ry".to_vec()),
                    is_template: false,
                },
            ),
            (
                FileId::from_random(2),
                Delivered {
                    content: Content(Vec::new()),
                    is_template: true,
                },
            ),
        ])
    }

    /// Opens the vault with a private key.
    fn opened(dir: &Path, node_key: &[u8]) -> Contents {
        Vault::open(dir, node_key).unwrap().1
    }

    async fn sealed() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let (vault, none) = Vault::open(dir.path(), b"first").unwrap();
        assert_eq!(none, Contents::default());
        vault.save(contents()).await.unwrap();
        dir
    }

    #[test]
    fn the_passwords_of_a_table_are_sealed() {
        let dir = tempfile::tempdir().unwrap();
        let (vault, _) = Vault::open(dir.path(), b"first").unwrap();
        let mut table = Table::default();
        table
            .https
            .passwords
            .push(swarmlet_core::endpoints::Passwords {
                id: FileId::from_random(1),
                content: Content(b"ann:c4n4ry".to_vec()),
            });
        let sealed = vault.seal_table(Arc::new(table.clone())).unwrap();
        let bytes = &sealed.https.passwords[0].content.0;
        assert!(!bytes.windows(6).any(|window| window == b"c4n4ry"));
        assert_eq!(vault.open_table((*sealed).clone()), Some(table));
    }

    #[tokio::test]
    async fn only_the_nodes_key_opens_the_files() {
        let dir = sealed().await;
        for entry in fs::read_dir(dir.path()).unwrap() {
            let bytes = fs::read(entry.unwrap().path()).unwrap();
            assert!(!bytes.windows(6).any(|window| window == b"c4n4ry"));
        }
        assert_eq!(opened(dir.path(), b"first"), contents());
        assert_eq!(opened(dir.path(), b"other"), Contents::default());
    }

    #[tokio::test]
    async fn a_renewal_may_be_cut_off_at_any_point() {
        let dir = sealed().await;
        share_with(dir.path(), b"first", b"second").unwrap();
        assert_eq!(opened(dir.path(), b"first"), contents(), "it was cut off");
        assert_eq!(opened(dir.path(), b"second"), contents());
        share_with(dir.path(), b"second", b"third").unwrap();
        assert_eq!(opened(dir.path(), b"third"), contents());
        assert_eq!(opened(dir.path(), b"first"), Contents::default());
    }

    #[tokio::test]
    async fn a_read_error_that_passes_costs_nothing() {
        for name in [FILES, KEY] {
            let dir = sealed().await;
            let (path, aside) = (dir.path().join(name), dir.path().join("aside"));
            fs::rename(&path, &aside).unwrap();
            // A directory cannot be read as a file.
            fs::create_dir(&path).unwrap();
            let passes = thread::spawn(move || {
                thread::sleep(PAUSE / 2);
                fs::remove_dir(&path).unwrap();
                fs::rename(&aside, &path).unwrap();
            });
            assert_eq!(opened(dir.path(), b"first"), contents(), "{name}");
            passes.join().unwrap();
        }
    }

    #[tokio::test]
    async fn damaged_files_are_missing() {
        for name in [FILES, KEY] {
            let dir = sealed().await;
            let path = dir.path().join(name);
            let mut bytes = fs::read(&path).unwrap();
            bytes[20] ^= 1;
            fs::write(&path, bytes).unwrap();
            assert_eq!(opened(dir.path(), b"first"), Contents::default(), "{name}");
        }
        let dir = tempfile::tempdir().unwrap();
        share_with(dir.path(), b"first", b"second").unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
