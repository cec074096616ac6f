use super::*;

const GOOD: &str = r#"
ingress = ["127.0.0.1"]
threads = 2
max_buffered = 1048576
max_connections_per_source = 100
idle_timeout_ms = 7000
access_log = { path = "/var/log/lb.log", format = "json" }

[timeouts]
connect_ms = 100

[[listeners]]
port = 80
service = "web"
proxy_protocol = "v1"

[[listeners.endpoints]]
address = "10.0.0.1:8080"
id = "first"
weight = 3
proxy_protocol = "v2"

[[listeners.endpoints]]
address = "[::1]:8080"
draining = true

[[listeners]]
port = 81
accept_proxy = ["10.0.0.0/8", "fd00::1"]
"#;

#[test]
fn a_whole_file() {
    let file = File::parse(GOOD).unwrap();
    let config = file.config();
    assert_eq!(config.threads, Some(2));
    assert_eq!(config.max_buffered, 1_048_576);
    assert_eq!(config.per_source.connections, Some(100));
    assert_eq!(config.per_source.rate, None);
    let log = config.access_log.unwrap();
    assert_eq!(log.path, PathBuf::from("/var/log/lb.log"));
    assert_eq!(log.format, crate::access::Format::Json);
    assert_eq!(config.ingress, ["127.0.0.1".parse::<IpAddr>().unwrap()]);
    assert_eq!(config.timeouts.connect, Duration::from_millis(100));
    let silence = SilenceLimits {
        half_closed_ms: None,
        idle_ms: Some(7_000),
    };
    assert_eq!(config.silence, silence);
    let table = file.table(7);
    assert_eq!((table.version, table.listeners.len()), (7, 2));
    let endpoints = &table.listeners[0].endpoints;
    assert_eq!(
        (endpoints[0].id.as_str(), endpoints[0].weight),
        ("first", 3)
    );
    assert_eq!(endpoints[1].id, "[::1]:8080");
    assert_eq!(endpoints[1].state, EndpointState::Draining);
    assert_eq!(endpoints[0].proxy_protocol, Some(proxy::Version::V2));
    assert_eq!(endpoints[1].proxy_protocol, Some(proxy::Version::V1));
    assert_eq!(table.listeners[0].accept_proxy, []);
    assert_eq!(table.listeners[1].endpoints, []);
    let trusted = &table.listeners[1].accept_proxy;
    assert!(trusted[1].contains("fd00::1".parse().unwrap()));
    assert!(File::parse("").unwrap().table(1).listeners.is_empty());
    let page = |address: &str| {
        let text = format!("metrics = \"{address}\"\n{GOOD}");
        File::parse(&text).unwrap().metrics
    };
    assert_eq!(file.metrics, None);
    // Clients are answered on 127.0.0.1 only.
    for address in ["127.0.0.1:9900", "127.0.0.2:80", "[::1]:80"] {
        assert_eq!(page(address), Some(address.parse().unwrap()));
    }
}

#[track_caller]
fn check(change: (&str, &str), line: usize, reason: &str) {
    let text = GOOD.replacen(change.0, change.1, 1);
    let (at, found) = File::parse(&text).unwrap_err();
    assert_eq!(line_of(&text, at), line, "{found}");
    assert!(found.contains(reason), "{found}");
}

#[test]
fn flaws_have_a_line_and_a_reason() {
    check(
        ("threads = 2", "threads = two"),
        3,
        "threads = two: expected a whole number, 1 or more",
    );
    check(
        ("threads = 2", "threads = 0"),
        3,
        "threads = 0: expected a whole number, 1 or more",
    );
    check(
        ("_source = 100", "_source = 0"),
        5,
        "max_connections_per_source = 0: expected a whole number from 1 to 4294967295",
    );
    check(
        ("\"web\"", "web"),
        14,
        "service = web: expected a text, in quotes",
    );
    check(("threads", "treads"), 3, "unknown field `treads`, expected");
    check(
        ("port = 80", "port = 80000"),
        13,
        "port = 80000: expected a whole number from 1 to 65535",
    );
    check(
        ("port = 81", "port = 80"),
        27,
        "port = 80: an earlier listener has the same port",
    );
    check(
        ("port = 81", "port = 0"),
        28,
        "port = 0: expected a whole number from 1 to 65535",
    );
    check(
        ("port = 81", ""),
        27,
        "port is missing: a whole number from 1 to 65535",
    );
    check(
        ("weight = 3", "weight = 0"),
        17,
        "endpoint first has weight 0",
    );
    check(
        ("10.0.0.1:8080", "web.example:8080"),
        18,
        "address = \"web.example:8080\": expected an IP address and a port, as in \"10.0.0.1:8080\"",
    );
    check(("10.0.0.1:8080", "10.0.0.1:0"), 17, "whose port is 0");
    check(("draining = true", "id = \"first\""), 23, "listed twice");
    check(("[[listeners]]", "[[listeners"), 12, "[[listeners: ");
    check(
        ("\"v2\"", "\"v3\""),
        21,
        "proxy_protocol = \"v3\": expected \"v1\" or \"v2\"",
    );
    check(
        ("10.0.0.0/8", "10.0.0.0/33"),
        29,
        "accept_proxy = [\"10.0.0.0/33\", \"fd00::1\"]: expected networks, as in",
    );
    check(
        ("timeout_ms = 7000", "timeout_ms = 0"),
        6,
        "idle_timeout_ms = 0: expected a whole number of milliseconds, 1 or more",
    );
    check(
        ("\"json\"", "\"xml\""),
        7,
        "format = \"xml\": expected \"line\" or \"json\"",
    );
    let metrics = |value: &str| format!("threads = 2\nmetrics = \"{value}\"");
    check(
        ("threads = 2", &metrics("localhost:9900")),
        4,
        "metrics = \"localhost:9900\": expected an IP address and a port from 1, as in",
    );
    check(
        ("threads = 2", &metrics("127.0.0.1:0")),
        4,
        "metrics = \"127.0.0.1:0\": expected an IP address and a port from 1, as in",
    );
    for there in ["127.0.0.1:80", "0.0.0.0:81", "[::]:81"] {
        check(
            ("threads = 2", &metrics(there)),
            4,
            &format!("metrics = \"{there}\": a listener already uses port 8"),
        );
    }
    let long = "x".repeat(100);
    check(
        ("true", &format!("\"{long}\"")),
        25,
        &format!("draining = \"{}…: expected true or false", &long[..59]),
    );
}

#[test]
fn listeners_share_a_port_on_different_addresses() {
    let elsewhere = |ip: &str| format!("port = 80\nlisten_address = \"{ip}\"");
    check(
        ("port = 81", &elsewhere("127.0.0.1")),
        27,
        "listen_address = \"127.0.0.1\": another listener has port 80 on all addresses",
    );
    let text = GOOD.replacen("port = 81", &elsewhere("127.0.0.2"), 1);
    let file = File::parse(&text).unwrap();
    let found = file
        .table
        .listeners
        .iter()
        .map(|one| one.listen.to_string());
    assert_eq!(found.collect::<Vec<_>>(), ["80", "127.0.0.2:80"]);
}

#[test]
fn tables_that_are_none_say_how_they_begin() {
    for (text, line, expected) in [
        (
            "\n[listeners]\nport = 80",
            2,
            "listeners = [listeners]: expected tables that begin with [[listeners]]",
        ),
        (
            "timeouts = 5",
            1,
            "timeouts = 5: expected a table that begins with [timeouts]",
        ),
        (
            "[[listeners]]\nport = 80\n[listeners.endpoints]\naddress = \"10.0.0.1:80\"",
            3,
            "expected tables that begin with [[listeners.endpoints]]",
        ),
    ] {
        let (at, found) = File::parse(text).unwrap_err();
        assert_eq!(line_of(text, at), line, "{found}");
        assert!(found.contains(expected), "{found}");
    }
}

#[test]
fn the_limits_of_silence_keep_their_earlier_names() {
    let earlier = "[timeouts]\nhalf_closed_ms = 30\nidle_ms = 40\n";
    for (head, idle_ms) in [("", 40), ("idle_timeout_ms = 50\n", 50)] {
        let file = File::parse(&format!("{head}{earlier}")).unwrap();
        let expected = SilenceLimits {
            half_closed_ms: Some(30),
            idle_ms: Some(idle_ms),
        };
        assert_eq!(file.config().silence, expected);
        assert_eq!(file.fixed, Fixed::default());
    }
}

/// Each release has a list of tables, with their keys indented below them.
#[test]
fn the_keys_of_all_releases_are_known() {
    let folder = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../cli/tests/releases/interfaces"
    );
    let releases = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let releases: Vec<_> = releases.filter(|path| path.is_dir()).collect();
    assert!(!releases.is_empty());
    for release in releases {
        let mut head = String::new();
        for line in std::fs::read_to_string(release.join("balancer.txt"))
            .unwrap()
            .lines()
        {
            let Some(key) = line.strip_prefix("  ") else {
                head = line.replace("(top)", "").replace(' ', "\n");
                continue;
            };
            let (_, found) = File::parse(&format!("{head}\n{key} = 1.5\n")).unwrap_err();
            let expected = format!("{key} = 1.5: expected ");
            assert!(found.starts_with(&expected), "{release:?}: {found}");
        }
    }
}

/// No key answers a value of a wrong kind in the words of Rust's types.
#[test]
fn every_key_says_what_it_may_be() {
    let fixed = "control ingress threads max_connections max_buffered max_connections_per_source \
                 max_rate_per_source idle_timeout_ms half_closed_timeout_ms drain_timeout_ms \
                 access_log metrics timeouts listeners";
    let timeouts = "connect_ms half_closed_ms idle_ms proxy_header_ms";
    let listener = "port listen_address service policy prefer_local outlier_detection proxy_protocol accept_proxy endpoints tls route";
    let endpoint = "address id weight local proxy_protocol draining";
    for (head, keys) in [
        ("", fixed),
        ("[timeouts]\n", timeouts),
        ("[[listeners]]\n", listener),
        (
            "[[listeners]]\nport = 80\n[[listeners.endpoints]]\n",
            endpoint,
        ),
        ("[[listeners]]\ntls.", "names certificate raw passthrough"),
        (
            "[[listeners]]\nroute.",
            "hosts path strip_path trust_proxy cookie response_timeout_ms trust_headers http1_only no_keepalive",
        ),
        ("access_log.", "path format"),
    ] {
        for key in keys.split_whitespace() {
            let text = format!("{head}{key} = 1.5\n");
            let (_, found) = File::parse(&text).unwrap_err();
            let expected = format!("{key} = 1.5: expected ");
            assert!(found.starts_with(&expected), "{text}: {found}");
        }
    }
}

#[test]
fn passthrough_and_trusted_headers_are_checked() {
    let parse = |keys: &str| File::parse(&format!("[[listeners]]\nport = 443\n{keys}\n"));
    let passed = "tls.names = ['a']\ntls.passthrough = true";
    assert!(parse(passed).unwrap().table.listeners[0].is_passthrough());
    for (keys, expected) in [
        ("tls.names = ['a']", "certificate is missing"),
        ("tls.client_ca = 'a'", "with passthrough = true"),
        (
            &format!("{passed}\nroute.path = '/a'"),
            "does not terminate TLS",
        ),
        ("route.trust_headers = ['X_A']", "digits and hyphens"),
        ("route.trust_headers = ['X-A']", "add trust_proxy"),
    ] {
        let (_, found) = parse(keys).unwrap_err();
        assert!(found.contains(expected), "{keys}: {found}");
    }
}

#[test]
fn a_certificate_is_read_and_checked() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path();
    let tls = format!("port = 81\ntls = {{ names = [\"A.test\"], certificate = {path:?} }}");
    let made = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
    std::fs::write(path, made.cert.pem()).unwrap();
    let expected = format!("certificate = {path:?}: no unencrypted private key");
    check(("port = 81", &tls), 29, &expected);

    std::fs::write(path, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
    let table = File::parse(&GOOD.replace("port = 81", &tls))
        .unwrap()
        .table(1);
    assert_eq!(table.listeners[1].names(), ["a.test"]);
    assert_eq!(table.certificates[0].names, ["a.test"]);
}

#[test]
fn characters_that_look_right_are_named() {
    check(
        ("threads ", "threads\u{a0}"),
        3,
        "column 8 has a no-break space",
    );
    check(("threads", "\u{200b}threads"), 3, "(U+200B): remove it");
    check(("\"web\"", "“web”"), 14, "typographic quote");
    check(("threads = 2\n", "threads = 2\r"), 3, "CR alone");
    check(("\"web\"", "\"a\u{a0}\" b # \u{a0}"), 14, "expected a text");
}

#[test]
fn an_endless_file_is_refused() {
    let error = read_text(Path::new("/dev/zero")).unwrap_err();
    assert!(error.to_string().contains("larger than 64 MiB"), "{error}");
}

#[test]
fn an_empty_list_of_listeners_is_deliberate() {
    let lacks = |text| File::parse(text).unwrap().lacks_listeners;
    assert_eq!(
        ["", "threads = 1", "listeners = []"].map(lacks),
        [true, true, false]
    );
}
