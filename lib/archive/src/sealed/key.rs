//! The key of backups, in the text form of age.

#![allow(
    deprecated,
    reason = "age prefers post-quantum keys, which its program in Debian 12 and Ubuntu 24.04 cannot read"
)]

use std::fmt;
use std::str::FromStr;

use age::secrecy::ExposeSecret;
use age::x25519::Identity;
use zeroize::Zeroizing;

/// An age identity, which writes and opens backups. `Debug` shows only its public part.
#[derive(Clone)]
pub struct Key(pub(super) Identity);

/// The text contains no key. The message does not repeat the text, which may be a mistyped secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not a backup key: expected one line that starts with AGE-SECRET-KEY-1")]
pub struct InvalidKey;

impl Key {
    /// Draws a key from the system's random source.
    pub fn generate() -> Self {
        Self(Identity::generate())
    }

    /// The secret, as `AGE-SECRET-KEY-1…`. `parse` and `age -d -i FILE` accept it.
    pub fn to_text(&self) -> Zeroizing<String> {
        Zeroizing::new(self.0.to_string().expose_secret().to_owned())
    }

    /// The public part, as `age1…`. It names the key and opens nothing.
    pub fn public(&self) -> String {
        self.0.to_public().to_string()
    }
}

impl FromStr for Key {
    type Err = InvalidKey;

    /// Also accepts the files of `age-keygen`, which have comments.
    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        let lines = text.lines().map(str::trim);
        let mut lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        match (lines.next(), lines.next()) {
            (Some(line), None) => line.parse().map(Self).map_err(|_| InvalidKey),
            _ => Err(InvalidKey),
        }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.public())
    }
}
