//! Certificates of published names: `certificate ls`, and what other commands say about them.

use std::time::Duration;

use serde::Serialize;
use swarmlet_core::model::{AcmeAuthority, PortSpec, PortTls, Timestamp};
use swarmlet_proto::v1;

use super::{Row, ago};

/// Commands warn this long before a certificate from a secret expires, because nothing renews it.
const NOTICE: Duration = Duration::from_secs(14 * 24 * 3600);

/// The certificate of one name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CertificateRow {
    pub(crate) name: String,
    services: Vec<String>,
    /// The authority or the secret.
    source: String,
    /// There is a certificate, and it has not expired.
    pub(crate) valid: bool,
    pub(crate) ordering: bool,
    expires_at: Option<Timestamp>,
    next_order_at: Option<Timestamp>,
    error: Option<String>,
    #[serde(skip)]
    now: Timestamp,
}

pub(crate) fn certificate_rows(answer: v1::ListCertificatesResponse) -> Vec<CertificateRow> {
    let row = |view: v1::CertificateView| CertificateRow {
        source: match view.secret {
            Some(secret) => format!("secret {secret}"),
            None if view.directory.is_empty() => authority(&answer.directory),
            None => authority(&view.directory),
        },
        name: view.name,
        services: view.services,
        valid: view.not_after_ms.is_some_and(|end| answer.now_ms < end),
        ordering: view.ordering,
        expires_at: view.not_after_ms.map(Timestamp),
        next_order_at: view.renew_at_ms.map(Timestamp),
        error: view.error,
        now: Timestamp(answer.now_ms),
    };
    answer.certificates.into_iter().map(row).collect()
}

/// Where clients reach a name.
pub(crate) fn urls(ports: &[PortSpec], name: &str) -> String {
    let urls = ports.iter().filter_map(|port| {
        let tls = port
            .options
            .terminated_tls()
            .filter(|tls| tls.names.iter().any(|own| own == name))?;
        let path = port.options.prefix();
        Some(match port.published {
            number if tls.raw => format!("{name}:{number} with TLS"),
            PortTls::HTTPS_PORT => format!("https://{name}{path}"),
            number => format!("https://{name}:{number}{path}"),
        })
    });
    urls.collect::<Vec<_>>().join(", ")
}

impl CertificateRow {
    /// What the user must know or do, if anything.
    pub(crate) fn problem(&self) -> Option<String> {
        let name = &self.name;
        match (&self.error, self.next_order_at, self.expires_at) {
            (Some(error), Some(next), _) => Some(format!(
                "no {}certificate for {name}: {error}. The next attempt is {}; to retry now, run `swarmlet \
                 certificate renew {name}`",
                if self.valid { "new " } else { "" },
                self.when(next.max(self.now))
            )),
            (Some(error), None, _) => Some(format!(
                "{} cannot be used for {name}: {error}",
                self.source
            )),
            (None, None, Some(end)) if end.since(self.now) < NOTICE => Some(format!(
                "the certificate of {name} is valid only until {end}: replace {}",
                self.source
            )),
            _ => (!self.valid).then(|| self.unfinished()),
        }
    }

    pub(crate) fn unfinished(&self) -> String {
        format!(
            "the certificate for {} has not been issued yet: to check its state, run `swarmlet certificate ls`",
            self.name
        )
    }

    fn state(&self) -> &'static str {
        match (self.valid, self.ordering) {
            _ if self.services.is_empty() => "unused",
            (true, true) => "renewing",
            (true, false) => "valid",
            (false, _) if self.expires_at.is_some() => "expired",
            (false, true) => "ordering",
            (false, false) => "failed",
        }
    }

    fn when(&self, at: Timestamp) -> String {
        const DAY_S: u64 = 24 * 3600;
        let left = at.since(self.now);
        let text = match (left.as_secs() + DAY_S / 2) / DAY_S {
            _ if at < self.now => format!("{} ago", ago(self.now.since(at))),
            // "2 months" would not tell the renewal from the expiry.
            days @ 3.. => format!("in {days} days"),
            _ => format!("in {}", ago(left)),
        };
        text.to_lowercase()
    }
}

impl Row for CertificateRow {
    const HEADERS: &'static [&'static str] = &[
        "NAME",
        "SERVICES",
        "SOURCE",
        "STATE",
        "EXPIRES",
        "NEXT ORDER",
        "ERROR",
    ];

    fn cells(&self) -> Vec<String> {
        let when = |at: Option<Timestamp>| at.map(|at| self.when(at)).unwrap_or_default();
        vec![
            self.name.clone(),
            self.services.join(", "),
            self.source.clone(),
            self.state().to_owned(),
            when(self.expires_at),
            when(self.next_order_at.filter(|_| !self.ordering)),
            self.error.clone().unwrap_or_default(),
        ]
    }

    fn id(&self) -> &str {
        &self.name
    }
}

fn authority(directory: &str) -> String {
    let name = match directory {
        AcmeAuthority::LETS_ENCRYPT => "letsencrypt",
        AcmeAuthority::LETS_ENCRYPT_STAGING => "letsencrypt-staging",
        url => url.split('/').nth(2).unwrap_or(url),
    };
    name.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_state_says_what_to_do() {
        let day = |number: u64| Some(number * 86_400_000);
        let check = |view: v1::CertificateView, cells: &str, problem: Option<&str>| {
            let rows = certificate_rows(v1::ListCertificatesResponse {
                now_ms: day(10).unwrap(),
                directory: AcmeAuthority::LETS_ENCRYPT.to_owned(),
                certificates: vec![view],
            });
            assert_eq!(rows[0].cells()[2..].join("|"), cells);
            assert_eq!(rows[0].problem().as_deref(), problem);
        };
        let mut view = v1::CertificateView {
            name: "a.example".to_owned(),
            services: vec!["web".to_owned()],
            ordering: true,
            ..v1::CertificateView::default()
        };
        check(
            view.clone(),
            "letsencrypt|ordering|||",
            Some(
                "the certificate for a.example has not been issued yet: to check its state, run `swarmlet \
                 certificate ls`",
            ),
        );
        (view.ordering, view.not_after_ms, view.renew_at_ms) = (false, day(100), day(70));
        check(
            view.clone(),
            "letsencrypt|valid|in 90 days|in 60 days|",
            None,
        );
        (view.error, view.renew_at_ms) = (Some("no".to_owned()), day(11));
        let problem = "no new certificate for a.example: no. The next attempt is in 24 hours; \
                       to retry now, run `swarmlet certificate renew a.example`";
        check(
            view.clone(),
            "letsencrypt|valid|in 90 days|in 24 hours|no",
            Some(problem),
        );
        (view.error, view.renew_at_ms, view.secret) = (None, None, Some("own".to_owned()));
        check(view.clone(), "secret own|valid|in 90 days||", None);
        view.not_after_ms = day(7);
        let problem = "the certificate of a.example is valid only until 1970-01-08T00:00:00.000Z: replace secret own";
        check(view, "secret own|expired|3 days ago||", Some(problem));
    }
}
