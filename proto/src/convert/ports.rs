//! Converts published ports.

use swarmlet_core::model::released_texts::route_option_notice;
use swarmlet_core::model::{
    Forward, PortMode, PortOptions, PortRoute, PortSpec, PortTls, Protocol, ProxyProtocol,
    RouteOption,
};

use super::Malformed;
use super::field::{Field, enumeration, mirrored, nested, port, record};
use crate::v1;

mirrored!(Protocol { Tcp, Udp });
mirrored!(PortMode { Ingress, Host });
mirrored!(ProxyProtocol { V1, V2 });
record!(PortTls {
    names,
    raw,
    secret,
    secret_id
});
nested!(PortTls, PortRoute);

/// A program drops the fields that it does not know, and would serve or store a route without its guard. Each option
/// therefore adds a notice to `trust_proxy`. A program that knows the option removes it. Any other one refuses the route,
/// and quotes the notice.
pub(super) fn remove_known_notices(route: &mut v1::PortRoute) {
    for row in route.options.keys().filter_map(|it| RouteOption::named(it)) {
        let notice = route_option_notice(row.key);
        route.trust_proxy.retain(|entry| *entry != notice);
    }
}

impl From<&PortRoute> for v1::PortRoute {
    fn from(route: &PortRoute) -> Self {
        let mut trust_proxy: Vec<String> = route.trust_proxy.encode();
        trust_proxy.extend(route.options.keys().map(|key| route_option_notice(key)));
        Self {
            hosts: route.hosts.clone(),
            path: route.path.clone(),
            strip_path: route.strip_path,
            trust_proxy,
            options: route.options.clone(),
            basic_auth_id: route.basic_auth_id.encode(),
        }
    }
}

impl TryFrom<v1::PortRoute> for PortRoute {
    type Error = Malformed;

    fn try_from(mut message: v1::PortRoute) -> Result<Self, Malformed> {
        remove_known_notices(&mut message);
        let mut notices = message.options.keys().map(|key| route_option_notice(key));
        if let Some(reason) = notices.find(|notice| message.trust_proxy.contains(notice)) {
            let field = "options".to_owned();
            return Err(Malformed::UnknownValue { field, reason });
        }
        Ok(Self {
            hosts: message.hosts,
            path: message.path,
            strip_path: message.strip_path,
            trust_proxy: Field::decode("trust_proxy", message.trust_proxy)?,
            options: message.options,
            basic_auth_id: Field::decode("basic_auth_id", message.basic_auth_id)?,
        })
    }
}

impl super::field::FromWire<v1::Forward> for Forward {
    fn from_wire(value: v1::Forward) -> Option<Self> {
        match value {
            v1::Forward::Unspecified => None,
            v1::Forward::Proxy => Some(Self::Proxy),
            v1::Forward::Kernel => Some(Self::Kernel),
        }
    }
}

/// The default is absent, so that a specification without the kernel path has the bytes that version 0.1 gives it.
impl Field<Option<i32>> for Forward {
    fn encode(&self) -> Option<i32> {
        (*self == Self::Kernel).then_some(v1::Forward::Kernel.into())
    }

    fn decode(field: &str, value: Option<i32>) -> Result<Self, Malformed> {
        let read = |value| enumeration::<v1::Forward, _>(field, value);
        value.map_or(Ok(Self::Proxy), read)
    }
}

/// Encodes the version of the PROXY protocol; absent if it is not used.
pub(super) fn proxy_protocol_to(version: Option<ProxyProtocol>) -> Option<i32> {
    version.map(|version| v1::ProxyProtocol::from(version).into())
}

pub(super) fn proxy_protocol_from(value: Option<i32>) -> Result<Option<ProxyProtocol>, Malformed> {
    let read = |value| enumeration::<v1::ProxyProtocol, _>("proxy_protocol", value);
    value.map(read).transpose()
}

/// A message that has the options of a port among its fields.
pub(super) trait WithOptions: Sized {
    /// A message with these options and no other field.
    fn with_options(options: &PortOptions) -> Self;

    fn options(&self) -> Result<PortOptions, Malformed>;
}

macro_rules! with_options {
    ($($message:ty),+) => {
        $(impl WithOptions for $message {
            fn with_options(PortOptions { accept_proxy, tls, route, forward }: &PortOptions) -> Self {
                Self {
                    accept_proxy: accept_proxy.encode(),
                    tls: tls.encode(),
                    route: route.encode(),
                    forward: forward.encode(),
                    ..Self::default()
                }
            }

            fn options(&self) -> Result<PortOptions, Malformed> {
                Ok(PortOptions {
                    accept_proxy: Field::decode("accept_proxy", self.accept_proxy.clone())?,
                    tls: Field::decode("tls", self.tls.clone())?,
                    route: Field::decode("route", self.route.clone())?,
                    forward: Field::decode("forward", self.forward)?,
                })
            }
        })+
    };
}
with_options!(v1::PortSpec, v1::Listener);

impl From<&PortSpec> for v1::PortSpec {
    fn from(spec: &PortSpec) -> Self {
        Self {
            target: spec.target.into(),
            published: spec.published.into(),
            protocol: v1::Protocol::from(spec.protocol).into(),
            mode: v1::PortMode::from(spec.mode).into(),
            proxy_protocol: proxy_protocol_to(spec.proxy_protocol),
            address: spec.address.as_ref().map(ToString::to_string),
            ..Self::with_options(&spec.options)
        }
    }
}

impl TryFrom<v1::PortSpec> for PortSpec {
    type Error = Malformed;

    fn try_from(message: v1::PortSpec) -> Result<Self, Malformed> {
        Ok(Self {
            target: port("target", message.target)?,
            published: port("published", message.published)?,
            protocol: enumeration::<v1::Protocol, _>("protocol", message.protocol)?,
            mode: enumeration::<v1::PortMode, _>("mode", message.mode)?,
            proxy_protocol: proxy_protocol_from(message.proxy_protocol)?,
            options: message.options()?,
            address: Field::decode("address", message.address)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_does_not_know_an_option_refuses_the_route() {
        let mut route = None;
        RouteOption::ALLOW.set(&mut route, "10.0.0.0/8").unwrap();
        let mut message = v1::PortRoute::from(route.as_ref().unwrap());
        assert_eq!(PortRoute::try_from(message.clone()).ok(), route);
        message.options.clear();
        let error = PortRoute::try_from(message).unwrap_err().to_string();
        assert!(error.contains("allow needs a newer version"), "{error}");
    }
}
