//! The options of a route, one row each.
//!
//! A row gives the option of `--publish` with its help, the Compose key, the stored form, the wait for an upgrade, and the
//! text in plans and lists. Only its effect is elsewhere: see `daemon/src/balancer/translate.rs`.

use std::time::Duration;

use super::Cidr;
use super::route::PortRoute;
use super::tls::PortTls;

/// Balancers search the networks of a route for each request.
const MAX_NETWORKS: usize = 1_000;

/// An option of a port that reads HTTP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RouteOption {
    /// The key in `--publish`.
    pub key: &'static str,
    /// The key in the long form of a port in a Compose file.
    pub compose_key: &'static str,
    /// What its value is.
    pub kind: OptionKind,
    /// The schema that introduced it.
    pub schema: u32,
    /// Its line in `service inspect --pretty`.
    pub label: &'static str,
    /// Its effect, for `--help`.
    pub help: &'static str,
}

/// The value of a [`RouteOption`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OptionKind {
    /// `true` or `false`.
    Switch,
    /// A network. The option may be repeated.
    Networks,
    /// A host name.
    Name,
    /// The name of a secret.
    Secret,
    /// Whole seconds or milliseconds: `30s`, `1500ms`.
    Duration,
    /// The name of a header. The option may be repeated.
    Headers,
}

impl OptionKind {
    /// Whether an option can have several values.
    #[must_use]
    pub fn is_list(self) -> bool {
        matches!(self, Self::Networks | Self::Headers)
    }
}

macro_rules! rows {
    ($($name:ident: $key:literal, $kind:ident, $schema:literal, $label:literal, $help:literal;)+) => {
        impl RouteOption {
            $(#[doc = $help]
            pub const $name: Self = Self {
                key: $key,
                compose_key: concat!("x-", $key),
                kind: OptionKind::$kind,
                schema: $schema,
                label: $label,
                help: $help,
            };)+
            /// All rows.
            pub const ALL: &[Self] = &[$(Self::$name),+];
        }
    };
}

rows! {
    STRIP_PATH: "strip-path", Switch, 2, "Strips path", "remove the prefix";
    TRUST_PROXY: "trust-proxy", Networks, 2, "Trusts proxy", "keep X-Forwarded-For and -Proto from this network";
    REDIRECT_TO: "redirect-to", Name, 3, "Redirects to", "redirect the port's other names to this one";
    BASIC_AUTH: "basic-auth", Secret, 3, "Passwords", "require a login from the secret's USER:PASSWORD lines";
    ALLOW: "allow", Networks, 3, "Allows", "reject HTTP requests from other networks";
    RESPONSE_TIMEOUT: "response-timeout", Duration, 3, "Response timeout", "return 504 if the response starts later";
    TRUST_HEADER: "trust-header", Headers, 4, "Trusts header", "pass this header only from the networks of trust-proxy";
    HTTP1_ONLY: "http1-only", Switch, 4, "HTTP/1 only", "do not offer HTTP/2";
    PASSTHROUGH: "passthrough", Switch, 4, "Passthrough", "let the task terminate TLS for the names of tls=";
    TASK_PORT: "task-port", Switch, 5, "Task port", "with tls=, reach other hosts unencrypted, by a port that bypasses TLS";
    NO_KEEPALIVE: "no-keepalive", Switch, 6, "No keep-alive", "open a new connection to the task for each request";
}

impl RouteOption {
    /// The options that keep clients out. `traffic/guards` has the design.
    pub const GUARDS: [Self; 2] = [Self::BASIC_AUTH, Self::ALLOW];

    /// The error for `client-ca`, which users of other proxies try.
    pub const NO_CLIENT_CA: &str = "the balancer does not check client certificates: replace client-ca and cert with \
        passthrough (in Compose: x-passthrough: true), and let the task terminate TLS and check them";

    /// The row with this key.
    #[must_use]
    pub fn named(key: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|row| row.key == key)
    }

    /// Its form and effect, for `--help`.
    #[must_use]
    pub fn usage(self) -> String {
        let value = match self.kind {
            OptionKind::Switch => "",
            OptionKind::Networks => "=NETWORK, repeatable",
            OptionKind::Name => "=NAME",
            OptionKind::Secret => "=SECRET",
            OptionKind::Duration => "=DURATION",
            OptionKind::Headers => "=HEADER, repeatable",
        };
        format!("{}{value} ({})", self.key, self.help)
    }

    /// Its values in a route, in normal form; none if it is not set.
    #[must_use]
    pub fn values(self, route: &PortRoute) -> Vec<String> {
        // The options of schema 2 are stored in separate fields.
        match self {
            Self::STRIP_PATH => Vec::from_iter(route.strip_path.then(|| "true".to_owned())),
            Self::TRUST_PROXY => route.trust_proxy.iter().map(Cidr::to_string).collect(),
            _ => {
                let values = route.option(self).into_iter().flat_map(|it| it.split(','));
                values.map(str::to_owned).collect()
            }
        }
    }

    /// Sets the option, or adds a network. A switch that is off does not make a port read HTTP.
    ///
    /// # Errors
    /// The value is invalid, or the option has another one.
    pub fn set(self, route: &mut Option<PortRoute>, text: &str) -> Result<(), String> {
        let value = self.normal(text)?;
        if self.kind == OptionKind::Switch && value == "false" {
            return Ok(());
        }
        let route = route.get_or_insert_default();
        match self {
            Self::STRIP_PATH => route.strip_path = true,
            Self::TRUST_PROXY => route.trust_proxy.extend(value.parse::<Cidr>()),
            _ => {
                let mut values = self.values(route);
                if let Err(at) = values.binary_search(&value) {
                    values.insert(at, value);
                }
                self.check_number(&values)?;
                route.options.insert(self.key.to_owned(), values.join(","));
            }
        }
        Ok(())
    }

    pub(super) fn validate(self, route: &PortRoute) -> Result<(), String> {
        let values = self.values(route);
        values.iter().try_for_each(|it| self.normal(it).map(drop))?;
        self.check_number(&values)
    }

    fn check_number(self, values: &[String]) -> Result<(), String> {
        let key = self.key;
        match values {
            [one, other, ..] if !self.kind.is_list() => Err(format!(
                "{key} has two values, {one} and {other}: remove one"
            )),
            _ if values.len() > MAX_NETWORKS => Err(format!(
                "{key} has too many {}: at most {MAX_NETWORKS}",
                if self.kind == OptionKind::Headers {
                    "headers"
                } else {
                    "networks"
                }
            )),
            _ => Ok(()),
        }
    }

    fn normal(self, text: &str) -> Result<String, String> {
        let key = self.key;
        match self.kind {
            OptionKind::Switch if ["true", "false"].contains(&text) => Ok(text.to_owned()),
            OptionKind::Switch => Err(format!(
                "invalid {key} value ({text}): must be either 'true' or 'false'"
            )),
            OptionKind::Networks => text
                .parse::<Cidr>()
                .map(|it| it.to_string())
                .map_err(|error| format!("invalid {key} value: {error}")),
            OptionKind::Name if text.is_empty() || text.contains(['*', '/', ':', ',']) => {
                Err(format!(
                    "invalid {key} value {text:?}: expected one host name, such as www.example.com"
                ))
            }
            OptionKind::Name => Ok(PortTls::normal_name(text)),
            // The text may be a password, so the error does not repeat it.
            OptionKind::Secret if text.is_empty() || text.contains([':', ',']) => Err(format!(
                "invalid {key} value: expected the name of a secret that has lines USER:PASSWORD"
            )),
            OptionKind::Secret => Ok(text.to_owned()),
            OptionKind::Headers if text.is_empty() || !text.bytes().all(is_in_header) => {
                Err(format!(
                    "invalid {key} value {text:?}: expected letters, digits and hyphens, such as X-Forwarded-User"
                ))
            }
            OptionKind::Headers => Ok(text.to_ascii_lowercase()),
            OptionKind::Duration => match duration(text) {
                Some(time) if time.subsec_millis() == 0 => Ok(format!("{}s", time.as_secs())),
                Some(time) => Ok(format!("{}ms", time.as_millis())),
                None => Err(format!(
                    "invalid {key} value {text:?}: expected 1ms to 24h; for no limit, remove the option"
                )),
            },
        }
    }
}

impl PortRoute {
    /// The stored value of an option of schema 3 or later.
    #[must_use]
    pub fn option(&self, row: RouteOption) -> Option<&str> {
        self.options.get(row.key).map(String::as_str)
    }

    /// The same for a duration.
    #[must_use]
    pub fn duration(&self, row: RouteOption) -> Option<Duration> {
        duration(self.option(row)?)
    }

    /// All options as `--publish` takes them.
    #[must_use]
    pub fn option_texts(&self) -> Vec<String> {
        let texts = RouteOption::ALL.iter().flat_map(|row| {
            row.values(self).into_iter().map(|value| match row.kind {
                OptionKind::Switch => row.key.to_owned(),
                _ => format!("{}={value}", row.key),
            })
        });
        texts.collect()
    }
}

fn is_in_header(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'-'
}

fn duration(text: &str) -> Option<Duration> {
    let time = match text.strip_suffix("ms") {
        Some(number) => Duration::from_millis(number.parse().ok()?),
        None => Duration::from_secs(text.strip_suffix('s')?.parse().ok()?),
    };
    (!time.is_zero() && time.as_secs() <= 24 * 3_600).then_some(time)
}
