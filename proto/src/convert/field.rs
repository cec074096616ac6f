//! Converts single fields. Each function names the field if it refuses a value.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use swarmlet_core::model::{
    Cidr, ClusterId, DeploymentId, FileId, NetworkId, NodeId, OperationId, ServiceId, Shared,
    TaskId, Timestamp, Version,
};

use super::Malformed;

pub(super) type Result<T> = std::result::Result<T, Malformed>;

/// The error for an invalid value of a field.
pub(super) fn malformed(field: &str, reason: impl Display) -> Malformed {
    Malformed::Field {
        field: field.to_owned(),
        reason: reason.to_string(),
    }
}

/// Prepends the name of the message that contains the field.
pub(super) fn within(outer: &str, error: Malformed) -> Malformed {
    match error {
        Malformed::Field { field, reason } => Malformed::Field {
            field: format!("{outer}.{field}"),
            reason,
        },
        Malformed::UnknownValue { field, reason } => Malformed::UnknownValue {
            field: format!("{outer}.{field}"),
            reason,
        },
        other => other,
    }
}

/// Decodes a required message.
pub(super) fn required<W, M>(field: &str, value: Option<W>) -> Result<M>
where
    M: TryFrom<W, Error = Malformed>,
{
    match value {
        Some(value) => M::try_from(value).map_err(|error| within(field, error)),
        None => Err(malformed(field, "missing")),
    }
}

/// Decodes an optional message.
pub(super) fn optional<W, M>(field: &str, value: Option<W>) -> Result<Option<M>>
where
    M: TryFrom<W, Error = Malformed>,
{
    value.map(|value| required(field, Some(value))).transpose()
}

/// Decodes a list of messages.
pub(super) fn list<W, M>(field: &str, values: Vec<W>) -> Result<Vec<M>>
where
    M: TryFrom<W, Error = Malformed>,
{
    let convert = |(index, value)| required(&format!("{field}[{index}]"), Some(value));
    values.into_iter().enumerate().map(convert).collect()
}

/// Encodes a list of messages.
pub(super) fn messages<'a, W: From<&'a M>, M>(values: &'a [M]) -> Vec<W> {
    values.iter().map(W::from).collect()
}

/// Decodes an enumeration, which prost stores as a number.
pub(super) fn enumeration<W, M>(field: &str, value: i32) -> Result<M>
where
    W: TryFrom<i32>,
    M: FromWire<W>,
{
    let known = W::try_from(value).ok().and_then(M::from_wire);
    known.ok_or_else(|| match value {
        0 => malformed(field, "missing"),
        _ => Malformed::UnknownValue {
            field: field.to_owned(),
            reason: format!("unknown value {value}"),
        },
    })
}

/// Converts an enumeration to the model; `None` for the unspecified value zero.
pub(super) trait FromWire<W>: Sized {
    fn from_wire(value: W) -> Option<Self>;
}

/// Implements both directions for an enumeration whose values have the same names in the model and in `v1`. Both
/// the model's type and `v1` must be in scope.
macro_rules! mirrored {
    ($name:ident { $($value:ident),+ $(,)? }) => {
        impl From<$name> for v1::$name {
            fn from(value: $name) -> Self {
                match value {
                    $($name::$value => Self::$value,)+
                }
            }
        }

        impl $crate::convert::field::FromWire<v1::$name> for $name {
            fn from_wire(value: v1::$name) -> Option<Self> {
                match value {
                    v1::$name::Unspecified => None,
                    $(v1::$name::$value => Some(Self::$value),)+
                }
            }
        }

        impl $crate::convert::field::Field<i32> for $name {
            fn encode(&self) -> i32 {
                v1::$name::from(*self).into()
            }

            fn decode(field: &str, value: i32) -> $crate::convert::field::Result<Self> {
                $crate::convert::field::enumeration::<v1::$name, _>(field, value)
            }
        }
    };
}
pub(super) use mirrored;

/// A type of the model with its form in a message.
pub(super) trait Field<W>: Sized {
    /// Converts the value to its form in a message.
    fn encode(&self) -> W;

    /// Converts the value to the model. Errors name the field.
    fn decode(field: &str, value: W) -> Result<Self>;
}

/// Implements [`Field`] for types that have the same form in messages.
macro_rules! plain {
    ($($type:ty),+) => {
        $(impl Field<$type> for $type {
            fn encode(&self) -> $type {
                self.clone()
            }

            fn decode(_: &str, value: $type) -> Result<Self> {
                Ok(value)
            }
        })+
    };
}
plain!(bool, i32, i64, u32, u64, String, BTreeMap<String, String>, BTreeMap<String, u64>);

impl Field<u32> for u16 {
    fn encode(&self) -> u32 {
        (*self).into()
    }

    fn decode(field: &str, value: u32) -> Result<Self> {
        port(field, value)
    }
}

/// Implements [`Field`] for newtypes of a number.
macro_rules! number {
    ($($type:ident),+) => {
        $(impl Field<u64> for $type {
            fn encode(&self) -> u64 {
                self.0
            }

            fn decode(_: &str, value: u64) -> Result<Self> {
                Ok(Self(value))
            }
        })+
    };
}
number!(Timestamp, Version);

/// Implements [`Field`] for types with a text form.
macro_rules! text {
    ($($type:ident: $parse:expr),+) => {
        $(impl Field<String> for $type {
            fn encode(&self) -> String {
                self.to_string()
            }

            fn decode(field: &str, value: String) -> Result<Self> {
                $parse(field, &value)
            }
        })+
    };
}
text!(
    ClusterId: |field, text| id(field, text, ClusterId::parse),
    DeploymentId: |field, text| id(field, text, DeploymentId::parse),
    NodeId: |field, text| id(field, text, NodeId::parse),
    OperationId: |field, text| id(field, text, OperationId::parse),
    ServiceId: |field, text| id(field, text, ServiceId::parse),
    TaskId: |field, text| id(field, text, TaskId::parse),
    NetworkId: |field, text| id(field, text, NetworkId::parse),
    FileId: |field, text| id(field, text, FileId::parse),
    Cidr: |field, text: &str| id(field, text, Cidr::from_str),
    IpAddr: address,
    Ipv4Addr: address,
    SocketAddr: address
);

impl Field<u64> for Duration {
    fn encode(&self) -> u64 {
        nanoseconds(*self)
    }

    fn decode(_: &str, value: u64) -> Result<Self> {
        Ok(Self::from_nanos(value))
    }
}

impl<W, M: Field<W>> Field<Option<W>> for Option<M> {
    fn encode(&self) -> Option<W> {
        self.as_ref().map(M::encode)
    }

    fn decode(field: &str, value: Option<W>) -> Result<Self> {
        value.map(|value| M::decode(field, value)).transpose()
    }
}

impl<W, M: Field<W>> Field<Vec<W>> for Vec<M> {
    fn encode(&self) -> Vec<W> {
        self.iter().map(M::encode).collect()
    }

    fn decode(field: &str, values: Vec<W>) -> Result<Self> {
        let values = values.into_iter().enumerate();
        values
            .map(|(index, value)| M::decode(&format!("{field}[{index}]"), value))
            .collect()
    }
}

impl<W, M: Field<W>> Field<W> for Box<M> {
    fn encode(&self) -> W {
        M::encode(self)
    }

    fn decode(field: &str, value: W) -> Result<Self> {
        M::decode(field, value).map(Self::new)
    }
}

impl<W, M: Field<W>> Field<W> for Shared<M> {
    fn encode(&self) -> W {
        M::encode(self)
    }

    fn decode(field: &str, value: W) -> Result<Self> {
        M::decode(field, value).map(Into::into)
    }
}

/// Converts a struct of the model from and to the message of the same name. The fields before the semicolon have the
/// same name in both; those after it are written as `field = message_field`. Both types must be in scope.
macro_rules! record {
    ($name:ident {
        $($same:ident),* $(; $($field:ident = $wire:ident),+)?
    }) => {
        impl From<&$name> for v1::$name {
            fn from(value: &$name) -> Self {
                Self {
                    $($same: $crate::convert::field::Field::encode(&value.$same),)*
                    $($($wire: $crate::convert::field::Field::encode(&value.$field),)+)?
                }
            }
        }

        impl TryFrom<v1::$name> for $name {
            type Error = $crate::convert::Malformed;

            fn try_from(message: v1::$name) -> $crate::convert::field::Result<Self> {
                use $crate::convert::field::Field;
                Ok(Self {
                    $($same: Field::decode(stringify!($same), message.$same)?,)*
                    $($($field: Field::decode(stringify!($wire), message.$wire)?,)+)?
                })
            }
        }
    };
}
pub(super) use record;

/// Allows converted structs as fields of others. A field that is not optional in the model must be present.
macro_rules! nested {
    ($($name:ident),+) => {
        $(
            impl $crate::convert::field::Field<v1::$name> for $name {
                fn encode(&self) -> v1::$name {
                    self.into()
                }

                fn decode(field: &str, value: v1::$name) -> $crate::convert::field::Result<Self> {
                    $crate::convert::field::required(field, Some(value))
                }
            }

            impl $crate::convert::field::Field<Option<v1::$name>> for $name {
                fn encode(&self) -> Option<v1::$name> {
                    Some(self.into())
                }

                fn decode(
                    field: &str,
                    value: Option<v1::$name>,
                ) -> $crate::convert::field::Result<Self> {
                    $crate::convert::field::required(field, value)
                }
            }
        )+
    };
}
pub(super) use nested;

/// Allows converted structs of optional settings as fields. An absent message means that nothing was given.
macro_rules! settings {
    ($($name:ident),+) => {
        $(impl $crate::convert::field::Field<Option<v1::$name>> for $name {
            fn encode(&self) -> Option<v1::$name> {
                (*self != Self::default()).then(|| self.into())
            }

            fn decode(field: &str, value: Option<v1::$name>) -> $crate::convert::field::Result<Self> {
                let given = $crate::convert::field::optional(field, value)?;
                Ok(given.unwrap_or_default())
            }
        })+
    };
}
pub(super) use settings;

/// Decodes an identifier with the model's own parser.
pub(super) fn id<T, E: Display>(
    field: &str,
    text: &str,
    parse: impl FnOnce(&str) -> std::result::Result<T, E>,
) -> Result<T> {
    parse(text).map_err(|error| malformed(field, error))
}

/// Decodes an address with or without a port.
pub(super) fn address<T: FromStr>(field: &str, text: &str) -> Result<T> {
    text.parse()
        .map_err(|_| malformed(field, format_args!("invalid address {text:?}")))
}

/// Decodes a port number.
pub(super) fn port(field: &str, value: u32) -> Result<u16> {
    u16::try_from(value).map_err(|_| malformed(field, format_args!("{value} is not a port")))
}

/// Decodes a fixed number of bytes. Errors do not contain the bytes, because they may be secrets.
pub(super) fn array<const N: usize>(field: &str, bytes: &[u8]) -> Result<[u8; N]> {
    bytes.try_into().map_err(|_| {
        let found = bytes.len();
        malformed(field, format_args!("{found} bytes instead of {N}"))
    })
}

/// Encodes a duration in nanoseconds. 64 bits are enough for 584 years, and durations in specifications have at
/// most one year. A longer duration is an error elsewhere; it saturates instead of wrapping around.
pub(super) fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
