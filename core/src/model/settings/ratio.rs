//! A share: of the tasks that may fail, or of the requests for a canary.

use std::fmt;
use std::str::FromStr;

use serde::{Serialize, Serializer};

/// A share from 0 to 1, stored in millionths. Unlike a float, it is equal on every machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct FailureRatio(u32);

impl FailureRatio {
    const ONE: u32 = 1_000_000;

    /// A share in millionths; `None` if it is greater than 1.
    #[must_use]
    pub fn from_millionths(millionths: u32) -> Option<Self> {
        (millionths <= Self::ONE).then_some(Self(millionths))
    }

    /// The share in millionths.
    #[must_use]
    pub fn millionths(self) -> u32 {
        self.0
    }

    /// Whether this many failures among this many slots exceed the share.
    #[must_use]
    pub fn is_exceeded(self, failures: u32, slots: u32) -> bool {
        let allowed = u64::from(self.0) * u64::from(slots.max(1));
        u64::from(failures) * u64::from(Self::ONE) > allowed
    }
}

/// The error for a text that is not a share from 0 to 1.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid ratio {0:?}: expected a number from 0 to 1 or a whole percentage, such as 0.25 or 25%"
)]
pub struct InvalidRatio(pub String);

impl FromStr for FailureRatio {
    type Err = InvalidRatio;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = || InvalidRatio(text.to_owned());
        if let Some(percent) = text.strip_suffix('%') {
            let percent = percent.parse::<u8>().map_err(|_| invalid())?;
            return Self::from_millionths(u32::from(percent) * 10_000).ok_or_else(invalid);
        }
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        if !digits(whole) || !digits(fraction) || (whole.is_empty() && fraction.is_empty()) {
            return Err(invalid());
        }
        let whole: u32 = match whole.trim_start_matches('0') {
            "" => 0,
            "1" => Self::ONE,
            _ => return Err(invalid()),
        };
        // Digits after the sixth are cut off: no service has so many slots.
        let fraction: u32 = fraction
            .bytes()
            .chain(std::iter::repeat(b'0'))
            .take(6)
            .fold(0, |sum, digit| sum * 10 + u32::from(digit - b'0'));
        Self::from_millionths(whole + fraction).ok_or_else(invalid)
    }
}

impl fmt::Display for FailureRatio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (f64::from(self.0) / f64::from(Self::ONE)).fmt(f)
    }
}

impl Serialize for FailureRatio {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_f64(f64::from(self.0) / f64::from(Self::ONE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_read_and_printed() {
        for (text, millionths) in [
            ("0", Some(0)),
            ("1", Some(1_000_000)),
            ("0.25", Some(250_000)),
            (".5", Some(500_000)),
            ("1.0", Some(1_000_000)),
            ("0.1234567", Some(123_456)),
            ("1.1", None),
            ("25%", Some(250_000)),
            ("101%", None),
            ("%", None),
            ("2", None),
            ("-1", None),
            ("", None),
            (".", None),
            ("x", None),
            ("0.5x", None),
            ("0.00x", None),
        ] {
            let ratio = text.parse::<FailureRatio>();
            assert_eq!(
                ratio.clone().ok().map(FailureRatio::millionths),
                millionths,
                "{text:?}"
            );
        }
        assert_eq!("0.25".parse::<FailureRatio>().unwrap().to_string(), "0.25");
        assert_eq!(FailureRatio::default().to_string(), "0");
    }

    #[test]
    fn a_ratio_is_exceeded_by_more_than_it() {
        let quarter: FailureRatio = "0.25".parse().unwrap();
        assert!(!quarter.is_exceeded(1, 4));
        assert!(!quarter.is_exceeded(1, 5));
        assert!(quarter.is_exceeded(2, 5));
        assert!(FailureRatio::default().is_exceeded(1, 100_000));
        assert!(!FailureRatio::default().is_exceeded(0, 0));
        assert!(FailureRatio::default().is_exceeded(1, 0));
    }
}
