//! The cookie of sticky sessions. Pure.

use crate::{
    framing::{Fields, Name},
    port::{Affinity, Visitor},
    select::hash,
};

/// The cookie of one service.
pub(super) struct Cookie {
    /// With the equals sign.
    name: String,
    attributes: &'static str,
}

impl Cookie {
    /// The cookies for HTTP and for HTTPS. Their names differ, because browsers do not let HTTP replace a secure cookie.
    pub(super) fn pair(service: &str) -> [Self; 2] {
        // The cookie grants nothing, so requests from other sites may have it. Browsers allow that only with HTTPS.
        [(0, "SameSite=Lax"), (1, "SameSite=None; Secure")].map(|(number, attributes)| Self {
            name: format!("swarmlet-{:08x}{number}=", hash(service.as_bytes()) as u32),
            attributes,
        })
    }

    /// The first valid value in the headers of a request.
    pub(super) fn read(&self, headers: &Fields) -> Option<Affinity> {
        let lines = headers.all(Name::Cookie);
        let mut pairs = lines.flat_map(|line| line.split(|byte| *byte == b';'));
        pairs.find_map(|pair| parse(pair.trim_ascii().strip_prefix(self.name.as_bytes())?))
    }

    /// The value of `Set-Cookie`.
    pub(super) fn write(&self, Affinity { endpoint, visitor }: Affinity) -> String {
        let (Self { name, attributes }, Visitor { cohort, round }) = (self, visitor);
        format!("{name}{endpoint:016x}{cohort:02x}{round:04x}; Path=/; HttpOnly; {attributes}")
    }
}

fn parse(value: &[u8]) -> Option<Affinity> {
    let digits: &[u8; 22] = value.try_into().ok()?;
    let number = digits.iter().try_fold(0, |number: u128, digit| {
        Some(number << 4 | u128::from(char::from(*digit).to_digit(16)?))
    })?;
    Some(Affinity {
        endpoint: (number >> 24) as u64,
        visitor: Visitor {
            cohort: (number >> 16) as u8,
            round: number as u16,
        },
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(cookie: &Cookie, lines: &str) -> Option<Affinity> {
        let line = |text| (Name::Cookie, text);
        cookie.read(&lines.lines().map(line).collect())
    }

    proptest! {
        #[test]
        fn only_its_service_finds_a_cookie_among_any_others(
            (endpoint, cohort, round) in any::<(u64, u8, u16)>(),
            others in "[ -~é\n]{0,40}",
            separator in ";|; |\n",
        ) {
            let ([own, _], [foreign, _]) = (Cookie::pair("web"), Cookie::pair("api"));
            let affinity = Affinity { endpoint, visitor: Visitor { cohort, round } };
            let written = own.write(affinity);
            let pair = written.split(';').next().unwrap();
            let lines = [&others, &own.name, pair, &others].join(&separator);
            prop_assert_eq!(read(&own, &lines), Some(affinity));
            prop_assert_eq!(read(&foreign, &lines), None);
            prop_assert_eq!(read(&own, &format!("x{pair}; x={pair}")), None);
        }

        #[test]
        fn a_value_has_exactly_22_digits(value in "[+gé0]?[0-9a-f]{19,23}") {
            let is_valid = value.len() == 22 && !value.starts_with(['+', 'g', 'é']);
            prop_assert_eq!(parse(value.as_bytes()).is_some(), is_valid);
        }
    }
}
