//! Random ports with TLS, and certificates.

use std::net::IpAddr;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use swarmlet_core::endpoints::{
    HttpChallenge, Https, ListenAddress, Passwords, Redirect, ServerCertificate,
};
use swarmlet_core::model::{
    AcmeAccount, AcmeAuthority, AcmeFailure, AcmeOrder, Certificate, Content, FileId,
    IssuedCertificate, PortOptions, PortRoute, PortTls, Protocol, Timestamp,
};

use super::file::file_id;
use super::{networks, text, timestamp, version};

/// The part of the state.
pub(crate) type Stored = (Option<AcmeAccount>, Vec<Certificate>);

pub(super) fn stored() -> BoxedStrategy<Stored> {
    (option::of(account()), vec(certificate(), 0..3)).boxed()
}

pub(super) fn options() -> BoxedStrategy<PortOptions> {
    let route = (
        vec(text(), 0..3),
        text(),
        any::<bool>(),
        networks(),
        option::of((text(), any::<u128>())),
    )
        .prop_map(|(hosts, path, strip_path, trust_proxy, secret)| PortRoute {
            basic_auth_id: secret.as_ref().map(|it| FileId::from_random(it.1)),
            options: secret
                .into_iter()
                .map(|it| ("basic-auth".to_owned(), it.0))
                .collect(),
            hosts,
            path,
            strip_path,
            trust_proxy,
        });
    (
        networks(),
        tls(),
        option::of(route),
        super::network::forward(),
    )
        .prop_map(|(accept_proxy, tls, route, forward)| PortOptions {
            forward,
            accept_proxy,
            tls,
            route,
        })
        .boxed()
}

fn tls() -> BoxedStrategy<Option<PortTls>> {
    let parts = (
        vec(text(), 0..3),
        any::<bool>(),
        option::of(text()),
        option::of(file_id()),
    );
    option::of(parts.prop_map(|(names, raw, secret, secret_id)| PortTls {
        names,
        raw,
        secret,
        secret_id,
    }))
    .boxed()
}

pub(super) fn account() -> impl Strategy<Value = AcmeAccount> {
    (version(), text(), text(), content()).prop_map(|(version, directory, roots, key)| {
        AcmeAccount {
            version,
            authority: AcmeAuthority { directory, roots },
            key,
        }
    })
}

pub(super) fn certificate() -> impl Strategy<Value = Certificate> {
    let issued = (content(), text(), any::<[u64; 5]>()).prop_map(|(pem, directory, times)| {
        let [not_before, not_after, obtained_at, renew_at, ask_at] = times.map(Timestamp);
        IssuedCertificate {
            pem,
            directory,
            not_before,
            not_after,
            obtained_at,
            renew_at,
            ask_at,
        }
    });
    let order =
        (text(), content(), content(), version()).prop_map(|(url, key, challenge, shown)| {
            AcmeOrder {
                key_authorization: url.to_uppercase(),
                url,
                key,
                challenge,
                shown,
            }
        });
    let failure = (text(), any::<[u32; 2]>(), timestamp()).prop_map(
        |(reason, [refusals, interruptions], retry_at)| AcmeFailure {
            reason,
            refusals,
            interruptions,
            retry_at,
        },
    );
    // Names are unique in a state.
    let name = any::<u128>().prop_map(|number| number.to_string());
    (
        name,
        version(),
        option::of(issued),
        option::of(order),
        option::of(failure),
    )
        .prop_map(|(name, version, issued, order, failure)| Certificate {
            prefers_http: order.is_some(),
            name,
            version,
            issued,
            order,
            failure,
        })
}

pub(super) fn table() -> BoxedStrategy<Https> {
    let served = || {
        let one = (vec(text(), 0..3), content());
        vec(
            one.prop_map(|(names, pem)| ServerCertificate { names, pem }),
            0..3,
        )
    };
    let redirect = any::<([u16; 2], Option<IpAddr>)>().prop_map(|(ports, ip)| {
        let protocol = Protocol::Tcp;
        let [listen, to] = ports.map(|port| ListenAddress { port, protocol, ip });
        Redirect { listen, to }
    });
    let passwords = (any::<u128>(), content()).prop_map(|(id, content)| Passwords {
        id: FileId::from_random(id),
        content,
    });
    (
        served(),
        served(),
        option::of(redirect),
        vec(passwords, 0..2),
        vec(
            (text(), text()).prop_map(|(name, key_authorization)| HttpChallenge {
                name,
                key_authorization,
            }),
            0..2,
        ),
    )
        .prop_map(
            |(certificates, challenges, redirect, passwords, http_challenges)| Https {
                http_challenges,
                passwords,
                certificates,
                challenges,
                redirect,
            },
        )
        .boxed()
}

fn content() -> impl Strategy<Value = Content> {
    vec(any::<u8>(), 0..8).prop_map(Content)
}
