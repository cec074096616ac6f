//! Published ports: `80:80`, `8080:80/tcp`, `published=8080,target=80,mode=host,protocol=tcp`;
//! both forms accept the additional options `,forward=kernel`, `,proxy-protocol=v2`,
//! `,accept-proxy=10.0.0.0/8`, `,tls=NAME[,NAME…][,cert=SECRET][,raw]`, and for routes
//! `,host=NAME[,NAME…]`, `,path=/api` and each [`RouteOption`].

use std::net::IpAddr;

use swarmlet_core::model::{
    Forward, OptionKind, PortMode, PortRoute, PortSpec, Protocol, RouteOption,
};

use super::proxy_protocol;

/// The ports of one flag: one, or a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ports(Vec<PortSpec>);

/// The published ports and the targets, as written.
type Numbers<'a> = (&'a str, &'a str);

impl Ports {
    /// The ports of all flags.
    pub(crate) fn joined(flags: &[Self]) -> Vec<PortSpec> {
        flags.iter().flat_map(|ports| ports.0.clone()).collect()
    }
}

/// Parses a published port or a range of them, in the short or the long form.
///
/// # Errors
/// A message that names the problem, the same as Docker's if it has one.
pub(crate) fn ports(text: &str) -> Result<Ports, String> {
    let (port, (published, targets)) = either_form(text)?;
    swarmlet_core::guards::check_written(&port.options)?;
    let numbered = |published, target| PortSpec {
        published,
        target,
        ..port.clone()
    };
    swarmlet_compose::port_ranges(published, targets, numbered).map(Ports)
}

#[cfg(test)]
pub(crate) fn port(text: &str) -> Result<PortSpec, String> {
    ports(text).map(|mut ports| ports.0.remove(0))
}

fn either_form(text: &str) -> Result<(PortSpec, Numbers<'_>), String> {
    let (first, options) = text.split_once(',').unwrap_or((text, ""));
    if first.contains('=') {
        return long(text);
    }
    let (mut port, numbers) = short(first)?;
    if !text.contains(',') {
        return Ok((port, numbers));
    }
    for (key, value) in fields(options)? {
        if !balancer_option(&mut port, &key, value)? {
            return Err(format!(
                "invalid field key: {key}: only {} and forward can follow {first}; the long form is \
                 published=…,target=…,{key}={value}",
                option_keys()
            ));
        }
    }
    Ok((port, numbers))
}

/// The long help of `--publish`.
pub(crate) fn publish_help() -> String {
    let routes: Vec<String> = RouteOption::ALL.iter().map(|row| row.usage()).collect();
    format!(
        "Publish a port, such as 8080:80 (PUBLISHED:TARGET) or 53:53/udp\n\n\
         TARGET alone publishes a free port in 30000-32767. Both ports can be ranges, such as 9000-9009:9000-9009. \
         The long form is published=8080,target=80,protocol=tcp,mode=ingress|host.\n\n\
         Both forms accept the following options after a comma, as in 443:8080,tls=shop.example.com.\n\n\
         tls=NAME[,NAME…] (serve HTTPS with certificates from Let's Encrypt; using it accepts their terms)\n\n\
         cert=SECRET (use your own certificate instead)\n\n\
         raw (TLS without HTTP)\n\n\
         host=NAME[,NAME…] (serve plain HTTP for these host names)\n\n\
         path=/PREFIX (route only requests below this path)\n\n\
         {}\n\n\
         proxy-protocol=v1|v2 (send the client's address to the task)\n\n\
         accept-proxy=NETWORK, repeatable (require a PROXY header from clients in this network)\n\n\
         forward=kernel (forward plain TCP in the kernel, bypassing the host's firewall)",
        routes.join("\n\n")
    )
}

fn option_keys() -> String {
    let routes: Vec<&str> = RouteOption::ALL.iter().map(|row| row.key).collect();
    format!(
        "tls, cert, raw, host, path, {}, proxy-protocol, accept-proxy",
        routes.join(", ")
    )
}

fn short(text: &str) -> Result<(PortSpec, Numbers<'_>), String> {
    let (ports, protocol_text) = text.split_once('/').unwrap_or((text, "tcp"));
    if ports.is_empty() {
        return Err(format!(
            "no port specified: {text}: expected PUBLISHED:TARGET"
        ));
    }
    let protocol = protocol(protocol_text).ok_or_else(|| {
        format!(
            "invalid proto: {protocol_text}: {}",
            no_protocol(protocol_text)
        )
    })?;
    let (rest, target) = match ports.rsplit_once(':') {
        Some((rest, target)) => (Some(rest), target),
        None => (None, ports),
    };
    let (address, published) = match rest.and_then(|rest| rest.rsplit_once(':')) {
        Some((address, published)) => (Some(address), Some(published)),
        None => (None, rest),
    };
    let address = address.map(self::address).transpose()?;
    for (what, value) in [
        ("hostPort", published.unwrap_or("1")),
        ("containerPort", target),
    ] {
        if !is_port_or_range(value) {
            return Err(format!("invalid {what}: {value}: expected 1 to 65535"));
        }
    }
    let port = PortSpec {
        protocol,
        address,
        ..PortSpec::default()
    };
    Ok((port, (published.unwrap_or_default(), target)))
}

fn address(text: &str) -> Result<IpAddr, String> {
    let bare = text
        .strip_prefix('[')
        .and_then(|text| text.strip_suffix(']'));
    bare.unwrap_or(text).parse().map_err(|_| {
        format!("invalid address: {text}: expected an IP address, as in 127.0.0.1:8080:80")
    })
}

fn long(text: &str) -> Result<(PortSpec, Numbers<'_>), String> {
    let mut port = PortSpec::default();
    let (mut published, mut targets) = ("", "");
    for (key, value) in fields(text)? {
        match key.as_str() {
            "protocol" => {
                port.protocol = protocol(value).ok_or_else(|| {
                    format!("invalid protocol value '{value}': {}", no_protocol(value))
                })?;
            }
            "mode" => {
                port.mode = match value {
                    "ingress" => PortMode::Ingress,
                    "host" => PortMode::Host,
                    _ => {
                        return Err(format!(
                            "invalid publish mode value ({value}): must be either 'ingress' or 'host'"
                        ));
                    }
                };
            }
            "host_ip" => port.address = Some(address(value)?),
            "target" => targets = long_number("target", value)?,
            "published" => published = long_number("published", value)?,
            _ if balancer_option(&mut port, &key, value)? => {}
            _ => {
                return Err(format!(
                    "invalid field key: {key}: expected target, published, protocol, mode, \
                     host_ip, {} or forward",
                    option_keys()
                ));
            }
        }
    }
    if targets.is_empty() {
        return Err("missing mandatory field 'target', the port of the container".to_owned());
    }
    Ok((port, (published, targets)))
}

/// Splits options into keys and values. After a name or a value of a list, a field without a key is another one.
fn fields(text: &str) -> Result<Vec<(String, &str)>, String> {
    let mut fields: Vec<(String, &str)> = Vec::new();
    for field in text.split(',') {
        let row = RouteOption::named(field);
        let last = fields.last().and_then(|(key, _)| RouteOption::named(key));
        let (key, value) = match field.split_once('=') {
            Some(pair) => pair,
            None if field == "raw" => ("raw", "true"),
            None if row.is_some_and(|row| row.kind == OptionKind::Switch) => (field, "true"),
            None if row.is_some() => return Err(format!("{field} needs a value: write {field}=…")),
            None if last.is_some_and(|row| row.kind.is_list()) => {
                (last.map_or("", |row| row.key), field)
            }
            None if fields.last().is_some_and(|(key, _)| key == "tls") => ("tls", field),
            None if fields.last().is_some_and(|(key, _)| key == "host") => {
                // Otherwise a mistyped option would become a name.
                if !field.contains('.') {
                    return Err(format!(
                        "invalid field: {field}: expected KEY=VALUE, raw, strip-path, http1-only, no-keepalive, task-port or passthrough; for \
                         another host name without a dot, write host={field}"
                    ));
                }
                ("host", field)
            }
            None => {
                return Err(format!(
                    "invalid field: {field}: expected KEY=VALUE, raw, strip-path, http1-only, no-keepalive, task-port or \
                 passthrough"
                ));
            }
        };
        fields.push((key.trim().to_lowercase(), value));
    }
    Ok(fields)
}

/// Sets a balancer option of the port. Returns `false` if the key is not one.
fn balancer_option(port: &mut PortSpec, key: &str, value: &str) -> Result<bool, String> {
    match key {
        "proxy-protocol" => port.proxy_protocol = Some(proxy_protocol(value)?),
        "forward" => {
            port.options.forward = Forward::of_port(value).map_err(|error| error.to_string())?;
        }
        "accept-proxy" => {
            let network = value
                .parse()
                .map_err(|error| format!("invalid accept-proxy value: {error}"))?;
            if !port.options.accept_proxy.contains(&network) {
                port.options.accept_proxy.push(network);
            }
        }
        "tls" => port
            .options
            .tls
            .get_or_insert_default()
            .names
            .push(value.trim().to_owned()),
        "cert" => port.options.tls.get_or_insert_default().secret = Some(value.to_owned()),
        "client-ca" => return Err(RouteOption::NO_CLIENT_CA.to_owned()),
        "raw" => {
            let invalid =
                |_| format!("invalid raw value ({value}): must be either 'true' or 'false'");
            port.options.tls.get_or_insert_default().raw = value.parse().map_err(invalid)?;
        }
        _ => return route_option(&mut port.options.route, key, value),
    }
    Ok(true)
}

/// Sets an option of the port's route. Returns `false` if the key is not one.
fn route_option(route: &mut Option<PortRoute>, key: &str, value: &str) -> Result<bool, String> {
    match (key, value) {
        ("host", _) => {
            let hosts = &mut route.get_or_insert_default().hosts;
            hosts.push(value.trim().to_owned());
        }
        ("path", "") => return Err("empty path: expected a path such as /api, or /".to_owned()),
        ("path", _) => {
            let path = &mut route.get_or_insert_default().path;
            if !path.is_empty() {
                return Err(format!(
                    "two paths, {path} and {value}: publish the port once for each path"
                ));
            }
            value.clone_into(path);
        }
        _ => match RouteOption::named(key) {
            Some(row) => swarmlet_compose::route_option(row, route, value)?,
            None => return Ok(false),
        },
    }
    Ok(true)
}

fn long_number<'a>(what: &str, value: &'a str) -> Result<&'a str, String> {
    is_port_or_range(value).then_some(value).ok_or_else(|| {
        format!("invalid {what} port ({value}): value must be an integer from 1 to 65535")
    })
}

fn is_port_or_range(text: &str) -> bool {
    text.splitn(2, '-').all(|number| {
        number.bytes().all(|b| b.is_ascii_digit())
            && number.parse().is_ok_and(|port: u16| port != 0)
    })
}

/// The error for an invalid protocol.
fn no_protocol(text: &str) -> &'static str {
    match text.to_lowercase().as_str() {
        "sctp" => "not supported: must be either tcp or udp",
        _ => "must be either tcp or udp",
    }
}

fn protocol(text: &str) -> Option<Protocol> {
    match text.to_lowercase().as_str() {
        "tcp" => Some(Protocol::Tcp),
        "udp" => Some(Protocol::Udp),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::ProxyProtocol;

    use super::*;

    #[track_caller]
    fn good(text: &str, published: u16, target: u16, protocol: Protocol, mode: PortMode) {
        let expected = PortSpec {
            target,
            published,
            protocol,
            mode,
            proxy_protocol: None,
            options: Default::default(),
            address: None,
        };
        assert_eq!(port(text), Ok(expected), "{text}");
    }

    #[test]
    fn options_of_routes_have_one_normal_form() {
        let texts = |options| {
            port(&format!("80:80,host=a.test,{options}"))
                .map(|it| it.options.route.unwrap().option_texts().join(" "))
        };
        assert_eq!(
            texts("response-timeout=1m30s,allow=::1,10.0.0.0/8,allow=::1,redirect-to=A.test.")
                .unwrap(),
            "redirect-to=a.test allow=10.0.0.0/8 allow=::1/128 response-timeout=90s"
        );
        assert!(
            port("5432:5432,allow=::1")
                .unwrap_err()
                .contains("only for HTTP")
        );
        for (options, expected) in [
            ("allow=", "invalid network"),
            ("basic-auth", "needs a value"),
            ("basic-auth=ann:hidden", "name of a secret"),
            ("basic-auth=a,basic-auth=b", "two values"),
            ("redirect-to=https://a.test", "one host name"),
            ("client-ca=staff", "with passthrough"),
            ("trust-header=X_User", "digits and hyphens"),
            ("response-timeout=0", "1ms to 24h"),
            ("response-timeout=30", "missing unit"),
        ] {
            assert!(texts(options).unwrap_err().contains(expected), "{options}");
        }
    }

    #[test]
    fn a_range_is_stored_as_single_ports_and_shown_as_one() {
        for (flags, count, expected) in [
            ("9000-9002:80-82/udp", 3, "9000-9002:80-82/udp"),
            (
                "[::1]:9000-9001:80-81,proxy-protocol=v2",
                2,
                "9000-9001:80-81/tcp",
            ),
            (
                "published=65534-65535,target=80-81,mode=host",
                2,
                "65534-65535:80-81/tcp",
            ),
            ("80-82 83", 4, "80-83/tcp"),
            (
                "443:443 6:6 9:9 80:80 7-8:7-8",
                6,
                "443:443/tcp 6-9:6-9/tcp 80:80/tcp",
            ),
            ("1:1 1:1/udp 2:2 2:2/udp", 4, "1-2:1-2/tcp 1-2:1-2/udp"),
            (
                "1:1 2:2/udp 3:4/udp 5:5/udp",
                4,
                "1:1/tcp 2:2/udp 3:4/udp 5:5/udp",
            ),
            ("1:1 2:2,forward=kernel", 2, "1:1/tcp 2:2/tcp"),
        ] {
            let all = Ports::joined(&Vec::from_iter(
                flags.split(' ').map(|flag| ports(flag).unwrap()),
            ));
            let shown = Vec::from_iter(PortSpec::ranges(&all).map(|range| range.to_string()));
            assert_eq!((all.len(), &*shown.join(" ")), (count, expected));
        }
        for (text, expected) in [
            ("82-80", "with the lower port first"),
            ("80-", "expected 1 to 65535"),
            ("target=1-2-3", "from 1 to 65535"),
            ("1-1001", "at most 1000"),
        ] {
            assert!(ports(text).unwrap_err().contains(expected), "{text}");
        }
    }

    #[test]
    fn names_follow_tls() {
        for text in [
            "443:80,tls=a.example,b.example,raw,cert=own",
            "443:80,cert=own,raw=true,tls=a.example,tls=b.example",
            "published=443,tls=a.example, b.example,target=80,cert=own,raw",
        ] {
            let tls = port(text).unwrap().options.tls.unwrap();
            assert_eq!(tls.names, ["a.example", "b.example"], "{text}");
            assert_eq!(
                (tls.raw, tls.secret.as_deref()),
                (true, Some("own")),
                "{text}"
            );
        }
        assert!(port("443:80,tls=a.example,cert=own,b.example").is_err());
    }

    #[test]
    fn ports_are_read() {
        use PortMode::{Host, Ingress};
        use Protocol::{Tcp, Udp};
        good("80:80", 80, 80, Tcp, Ingress);
        good("8080:80/tcp", 8080, 80, Tcp, Ingress);
        good("53:53/UDP", 53, 53, Udp, Ingress);
        good("80", 0, 80, Tcp, Ingress);
        good("published=8080,target=80", 8080, 80, Tcp, Ingress);
        good(
            "published=8080,target=80,mode=host,protocol=tcp",
            8080,
            80,
            Tcp,
            Host,
        );
        good("target=53,protocol=udp,mode=host", 0, 53, Udp, Host);
    }

    #[test]
    fn options_of_the_balancer_follow_both_forms() {
        let check = |text: &str, version: Option<ProxyProtocol>, networks: &[&str]| {
            let found = port(text).unwrap();
            assert_eq!((found.published, found.target), (8080, 80), "{text}");
            assert_eq!(found.proxy_protocol, version, "{text}");
            let shown: Vec<_> = found
                .options
                .accept_proxy
                .iter()
                .map(ToString::to_string)
                .collect();
            assert_eq!(shown, networks, "{text}");
        };
        let (v1, v2) = (Some(ProxyProtocol::V1), Some(ProxyProtocol::V2));
        check("8080:80,proxy-protocol=v2", v2, &[]);
        check("8080:80/tcp,proxy-protocol=v1", v1, &[]);
        check("published=8080,target=80,proxy-protocol=v1", v1, &[]);
        check(
            "8080:80,accept-proxy=10.0.0.0/8,accept-proxy=fd00::/8,accept-proxy=10.0.0.0/8",
            None,
            &["10.0.0.0/8", "fd00::/8"],
        );
        check(
            "target=80,accept-proxy=192.0.2.1,published=8080,proxy-protocol=v2",
            v2,
            &["192.0.2.1/32"],
        );
    }

    #[test]
    fn forward_follows_both_forms() {
        for (text, expected) in [
            ("80:8080", Forward::Proxy),
            ("80:8080,forward=proxy", Forward::Proxy),
            ("80:8080,forward=kernel", Forward::Kernel),
            ("forward=kernel,published=80,target=8080", Forward::Kernel),
        ] {
            assert_eq!(port(text).unwrap().options.forward, expected, "{text}");
        }
    }

    #[test]
    fn a_port_may_be_for_the_node_itself() {
        for (text, expected) in [
            ("127.0.0.1:8080:80", "127.0.0.1"),
            ("[::1]:8080:80/tcp", "::1"),
            ("host_ip=127.0.0.1,published=8080,target=80", "127.0.0.1"),
        ] {
            let found = port(text).unwrap();
            assert_eq!(found.address, Some(expected.parse().unwrap()), "{text}");
            assert_eq!((found.published, found.target), (8080, 80), "{text}");
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (text, expected) in [
            ("", "no port specified: : expected PUBLISHED:TARGET"),
            ("x", "invalid containerPort: x: expected 1 to 65535"),
            ("80:x", "invalid containerPort: x: expected 1 to 65535"),
            ("x:80", "invalid hostPort: x: expected 1 to 65535"),
            (":80", "invalid hostPort: : expected 1 to 65535"),
            ("80:", "invalid containerPort: : expected 1 to 65535"),
            ("80:0", "invalid containerPort: 0: expected 1 to 65535"),
            (
                "80:65536",
                "invalid containerPort: 65536: expected 1 to 65535",
            ),
            ("80:+1", "invalid containerPort: +1: expected 1 to 65535"),
            ("80:80/xyz", "invalid proto: xyz: must be either tcp or udp"),
            (
                "8000-8010:80-81",
                "the published ports 8000-8010 and the ports 80-81 of the container differ in number: write ranges of equal length",
            ),
            (
                "localhost:80:80",
                "invalid address: localhost: expected an IP address, as in 127.0.0.1:8080:80",
            ),
            (
                "published=80",
                "missing mandatory field 'target', the port of the container",
            ),
            (
                "target=80,mode=all",
                "invalid publish mode value (all): must be either 'ingress' or 'host'",
            ),
            (
                "target=80,protocol=sctp",
                "invalid protocol value 'sctp': not supported: must be either tcp or udp",
            ),
            (
                "target=eighty",
                "invalid target port (eighty): value must be an integer from 1 to 65535",
            ),
            (
                "target=80,published=0",
                "invalid published port (0): value must be an integer from 1 to 65535",
            ),
            (
                "80:80,proxy-protocol=v3",
                "invalid proxy-protocol value (v3): must be either 'v1' or 'v2'",
            ),
            (
                "80:80,accept-proxy=10.0.0.0/33",
                "invalid accept-proxy value: invalid network \"10.0.0.0/33\": expected an address or a CIDR block, as in 10.0.0.0/8",
            ),
            (
                "80:80,mode=host",
                "invalid field key: mode: only tls, cert, raw, host, path, strip-path, trust-proxy, redirect-to, basic-auth, allow, \
                 response-timeout, trust-header, http1-only, passthrough, task-port, no-keepalive, proxy-protocol, accept-proxy and forward can follow 80:80; the long form is published=…,target=…,mode=host",
            ),
            (
                "80:80,path=/a,path=/b",
                "two paths, /a and /b: publish the port once for each path",
            ),
            (
                "80:80,host=a.test,strippath",
                "invalid field: strippath: expected KEY=VALUE, raw, strip-path, http1-only, no-keepalive, task-port or passthrough; for \
                 another host name without a dot, write host=strippath",
            ),
            (
                "80:80,forward=kernal",
                "invalid forward value \"kernal\": expected kernel or proxy, or auto for a network",
            ),
            (
                "80:80,path=",
                "empty path: expected a path such as /api, or /",
            ),
            (
                "80:80,",
                "invalid field: : expected KEY=VALUE, raw, strip-path, http1-only, no-keepalive, task-port or passthrough",
            ),
            (
                "target=80,foo=1",
                "invalid field key: foo: expected target, published, protocol, mode, \
                 host_ip, tls, cert, raw, host, path, strip-path, trust-proxy, redirect-to, basic-auth, allow, \
                 response-timeout, trust-header, http1-only, passthrough, task-port, no-keepalive, proxy-protocol, accept-proxy or forward",
            ),
            (
                "target=80,foo",
                "invalid field: foo: expected KEY=VALUE, raw, strip-path, http1-only, no-keepalive, task-port or passthrough",
            ),
        ] {
            assert_eq!(port(text), Err(expected.to_owned()), "{text:?}");
        }
    }
}
