//! The key of backups, in the text form of age.
//!
//! A key contains the keys that it has replaced. It therefore opens an older backup wherever that is, and no backup has
//! to be rewritten. Its text stays one line, for variables and password managers: `NEWEST,OLDER,OLDEST`.

#![allow(
    deprecated,
    reason = "age prefers post-quantum keys, which its program in Debian 12 and Ubuntu 24.04 cannot read"
)]

use std::fmt;
use std::str::FromStr;

use age::secrecy::ExposeSecret;
use age::x25519::Identity;
use zeroize::Zeroizing;

/// The length of one identity as text.
const IDENTITY_BYTES: usize = 74;

/// One or more age identities. The first one writes backups, and all open them. `Debug` shows only a public part.
#[derive(Clone)]
pub struct Key(pub(super) Vec<Identity>);

/// The text contains no key. The message does not repeat the text, which may be a mistyped secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this is not a backup key, or it has a typo or is cut off: expected one whole line that starts with AGE-SECRET-KEY-1"
)]
pub struct InvalidKey;

impl Key {
    /// Draws a key from the system's random source.
    pub fn generate() -> Self {
        Self(vec![Identity::generate()])
    }

    /// The key that has the identities of this key which are newer than `older`, followed by all of `older`.
    #[must_use]
    pub fn succeeding(&self, older: &Self) -> Self {
        let newer = self.0.iter().take_while(|it| !older.has(it));
        Self(newer.chain(&older.0).cloned().collect())
    }

    /// Whether this key opens the backups that `other` writes.
    pub fn opens(&self, other: &Self) -> bool {
        self.has(&other.0[0])
    }

    /// The key without the oldest identities that do not fit into a text of this length.
    #[must_use]
    pub fn shortened(&self, bytes: usize) -> Self {
        let count = ((bytes + 1) / (IDENTITY_BYTES + 1)).max(1);
        Self(self.0.iter().take(count).cloned().collect())
    }

    /// The secret, as `AGE-SECRET-KEY-1…`. `age -d -i FILE` accepts it with line feeds in place of the commas.
    pub fn to_text(&self) -> Zeroizing<String> {
        let secrets = Vec::from_iter(self.0.iter().map(Identity::to_string));
        let texts: Vec<&str> = secrets.iter().map(ExposeSecret::expose_secret).collect();
        Zeroizing::new(texts.join(","))
    }

    /// The public part, as `age1…`. It names the key and opens nothing.
    pub fn public(&self) -> String {
        self.0[0].to_public().to_string()
    }

    fn has(&self, identity: &Identity) -> bool {
        let wanted = identity.to_string();
        let mut own = self.0.iter().map(Identity::to_string);
        own.any(|it| it.expose_secret() == wanted.expose_secret())
    }
}

impl FromStr for Key {
    type Err = InvalidKey;

    /// Also accepts the files of `age-keygen`, which have comments.
    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        let lines = text.lines().map(str::trim);
        let mut lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        match (lines.next(), lines.next()) {
            (Some(line), None) => {
                let identities: Result<Vec<Identity>, _> =
                    line.split(',').map(str::parse).collect();
                identities.map(Self).map_err(|_| InvalidKey)
            }
            _ => Err(InvalidKey),
        }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.public())
    }
}
