//! Identifiers: 25 characters of base 36, as in Docker Swarm. Each kind of object has its own type.
//!
//! The value contains the characters itself instead of a pointer to them. Maps with tens of thousands of tasks are
//! searched all the time, and a pointer would cost an additional memory access for each comparison.

use std::fmt;

use serde::{Serialize, Serializer};

/// Length of an identifier in characters. 25 base-36 digits hold 128 random bits.
const LENGTH: usize = 25;

const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

/// The error for an invalid identifier: it must have 25 characters of `0-9a-z`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid id {0:?}: expected 25 characters of 0-9a-z")]
pub struct InvalidId(pub String);

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name([u8; LENGTH]);

        impl $name {
            /// Creates an identifier from 128 bits of a random source.
            #[must_use]
            pub fn from_random(bits: u128) -> Self {
                Self(base36(bits))
            }

            /// Parses an identifier that came from outside.
            ///
            /// # Errors
            /// [`InvalidId`] unless the text has 25 characters of `0-9a-z`.
            pub fn parse(text: &str) -> Result<Self, InvalidId> {
                let refused = || InvalidId(text.to_owned());
                let digits: [u8; LENGTH] = text.as_bytes().try_into().map_err(|_| refused())?;
                let well_formed = |b: &u8| b.is_ascii_digit() || b.is_ascii_lowercase();
                if digits.iter().all(well_formed) { Ok(Self(digits)) } else { Err(refused()) }
            }

            /// The identifier as text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                str::from_utf8(&self.0).expect("an identifier is made of ASCII characters")
            }

            /// The first twelve characters, as tables show it.
            #[must_use]
            pub fn short(&self) -> &str {
                &self.as_str()[..12]
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

id! {
    /// Identifies a cluster. It is the organisation (`O`) in every certificate of the cluster.
    ClusterId
}
id! {
    /// Identifies a node while it belongs to the cluster. It is never reused after the node has left.
    NodeId
}
id! {
    /// Identifies a network of containers.
    NetworkId
}
id! {
    /// Identifies one version of a secret or a config.
    FileId
}
id! {
    /// Identifies a service across all of its versions.
    ServiceId
}
id! {
    /// Identifies a deployment of a stack.
    DeploymentId
}
id! {
    /// Identifies an operation on volumes.
    OperationId
}
id! {
    /// Identifies a task. A task runs only once: a restart creates another task with another id.
    TaskId
}

impl TaskId {
    /// The identifier under which a runtime knows the container at a position of this task. It is the task's for the
    /// main container. The others differ in one digit after the [short](Self::short) form, so tables show the task.
    #[must_use]
    pub fn of_part(&self, position: usize) -> Self {
        let mut text = self.0;
        let digit = &mut text[self.short().len()];
        let value = DIGITS.iter().position(|known| *known == *digit);
        *digit = DIGITS[(value.unwrap_or_default() + position) % DIGITS.len()];
        Self(text)
    }
}

fn base36(mut bits: u128) -> [u8; LENGTH] {
    let mut text = [b'0'; LENGTH];
    for place in text.iter_mut().rev() {
        // The remainder of a division by 36 always fits.
        *place = DIGITS[(bits % 36) as usize];
        bits /= 36;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_ids_read_back() {
        for bits in [0, 1, 35, 36, u128::MAX] {
            let id = NodeId::from_random(bits);
            assert_eq!(NodeId::parse(id.as_str()), Ok(id));
        }
        assert_eq!(
            TaskId::from_random(36).as_str(),
            "0000000000000000000000010"
        );
        assert_eq!(
            TaskId::from_random(u128::MAX).as_str(),
            "f5lxx1zz5pnorynqglhzmsp33"
        );
    }

    #[test]
    fn other_texts_are_refused() {
        for text in [
            "",
            "ABC",
            "0000000000000000000000000000",
            "00000000000000000000000-0",
        ] {
            assert_eq!(ServiceId::parse(text), Err(InvalidId(text.to_owned())));
        }
    }
}
