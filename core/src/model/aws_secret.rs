//! Secrets whose values come from Parameter Store or Secrets Manager.
//!
//! A client sends a secret without a content, and with its source in labels. The leader reads the value, and stores an
//! ordinary version. Restarts and rollbacks therefore need no AWS.

use super::file::FileSpec;
use super::invalid::{InvalidSpec, invalid};

/// Parameter Store shows the secrets of Secrets Manager below this path.
const REFERENCE: &str = "/aws/reference/secretsmanager/";

/// Where AWS has a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AwsSecret<'a> {
    /// A name or an ARN, as the service takes it.
    pub id: &'a str,
    /// Whether the service is Parameter Store, and not Secrets Manager.
    pub is_parameter: bool,
    /// The region of an ARN.
    pub region: Option<&'a str>,
}

impl<'a> AwsSecret<'a> {
    /// The label of a secret with the text that [`parse`](Self::parse) reads.
    pub const SOURCE: &'static str = "swarmlet.aws.source";
    /// The label with the key to take from a JSON object.
    pub const KEY: &'static str = "swarmlet.aws.key";

    /// Reads a source. It accepts only the characters of names, because AWS ignores white space around them.
    ///
    /// # Errors
    /// The text is invalid, or names a parameter of swarmlet.
    pub fn parse(text: &'a str) -> Result<Self, InvalidSpec> {
        let id = text.strip_prefix(REFERENCE).unwrap_or(text);
        let (region, name, is_parameter) = match id.splitn(6, ':').collect::<Vec<_>>()[..] {
            ["arn", _, "ssm", region, _, name] => {
                (Some(region), name.strip_prefix("parameter/"), true)
            }
            ["arn", _, "secretsmanager", region, _, name] => {
                (Some(region), name.strip_prefix("secret:"), false)
            }
            // A parameter may have a version or a label.
            [_] | [_, _] => (None, Some(id), id == text),
            _ => (None, None, false),
        };
        let name = name.unwrap_or_default();
        let mut path = name
            .split(['/', ':'])
            .map(str::trim)
            .filter(|part| !part.is_empty());
        if is_parameter
            && path
                .clone()
                .next()
                .is_some_and(|top| top.eq_ignore_ascii_case("swarmlet"))
        {
            return invalid(format!(
                "{text:?} cannot be a secret, because the parameters below /swarmlet belong to clusters: use another path"
            ));
        }
        if !is_parameter && name.contains(':') {
            return invalid(format!(
                "invalid AWS secret {text:?}: remove the text after the name; to select a JSON key, use x-key or \
                 --key"
            ));
        }
        let only = |text: &str, signs: &[u8]| {
            text.bytes()
                .all(|b| b.is_ascii_alphanumeric() || signs.contains(&b))
        };
        // The region becomes part of a host name.
        let has_region = region.is_none_or(|it| !it.is_empty() && only(it, b"-"));
        if name.is_empty()
            || !only(id, b"/_+=.@:!-")
            || !has_region
            || path.any(|part| matches!(part, "." | ".."))
        {
            return invalid(format!(
                "invalid AWS secret {text:?}: expected a parameter such as /prod/db, {REFERENCE}NAME, or the ARN of \
                 either"
            ));
        }
        Ok(Self {
            id,
            is_parameter,
            region,
        })
    }
}

impl FileSpec {
    /// The source of a secret whose value the leader has yet to read.
    #[must_use]
    pub fn unread_source(&self) -> Option<&str> {
        let source = self.labels.get(AwsSecret::SOURCE)?;
        self.content.0.is_empty().then_some(source)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_names_its_service_and_its_region() {
        let arn = "arn:aws:secretsmanager:us-east-2:123456789012:secret:rds!db-1a-AbCdEf";
        for (text, id, is_parameter, region) in [
            ("/prod/db:3", "/prod/db:3", true, None),
            ("/swarmlet-shop/db", "/swarmlet-shop/db", true, None),
            (
                "/aws/reference/secretsmanager/prod/db",
                "prod/db",
                false,
                None,
            ),
            (arn, arn, false, Some("us-east-2")),
        ] {
            assert_eq!(
                AwsSecret::parse(text),
                Ok(AwsSecret {
                    id,
                    is_parameter,
                    region
                })
            );
        }
    }

    #[test]
    fn own_parameters_are_refused_in_any_spelling() {
        for start in [
            "/swarmlet",
            "swarmlet",
            " /swarmlet",
            "//swarmlet",
            "/Swarmlet",
            "/./swarmlet",
            "/prod/../swarmlet",
            "/%73warmlet",
            "arn:aws:ssm:eu-west-1:1:parameter/swarmlet",
            "arn:aws-cn:ssm:cn-north-1:1:parameter//swarmlet",
            "ARN:aws:SSM:eu-west-1:1:parameter/swarmlet",
            "/aws/reference/secretsmanager/arn:aws:ssm:eu-west-1:1:parameter/swarmlet",
        ] {
            for end in [
                "/prod",
                "/prod/backup-key",
                "/prod/backup-key:1",
                "/prod/backup-key ",
            ] {
                assert!(
                    AwsSecret::parse(&format!("{start}{end}")).is_err(),
                    "{start}{end}"
                );
            }
        }
        assert!(AwsSecret::parse("arn:aws:ssm:example.com/:1:parameter/prod/db").is_err());
    }
}
