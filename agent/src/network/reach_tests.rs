use std::ops::Range;

use tokio::net::TcpListener;

use super::*;

/// A socket, and the milliseconds during which it listens.
type Open = (&'static str, Range<u64>);

const END: u64 = 120_000;

fn target(port: u16) -> Target {
    Target {
        port,
        address: Some((Ipv4Addr::new(172, 17, 0, 2), port).into()),
    }
}

fn closed(ports: &[u16]) -> Option<Probed> {
    Some(Probed {
        closed: ports.to_vec(),
        ..Probed::default()
    })
}

/// Plays two minutes of a container without any connection. Returns the reports, and the number of connects that
/// succeeded.
fn play(
    targets: &[u16],
    before: Option<Probed>,
    open: &[Open],
    can_list: bool,
) -> (Vec<String>, usize) {
    let start = Instant::now();
    let targets: Vec<Target> = targets.iter().copied().map(target).collect();
    let mut prober = Prober::new(&targets, before, start);
    let (mut reports, mut accepted) = (Vec::new(), 0);
    for ms in (0..END).step_by(200) {
        let now = start + Duration::from_millis(ms);
        let open = open.iter().filter(|(_, during)| during.contains(&ms));
        let open: Vec<SocketAddr> = open.map(|(socket, _)| socket.parse().unwrap()).collect();
        let listed = can_list.then(|| open.clone());
        for index in prober.due(listed.as_deref().unwrap_or_default(), now) {
            let port = &mut prober.ports[index];
            let result = match open.iter().any(|one| port.target.is_served_by(one)) {
                true => Ok(()),
                false => Err(io::ErrorKind::ConnectionRefused.into()),
            };
            accepted += usize::from(result.is_ok());
            port.record(&result, now);
        }
        let sockets = listed.filter(|_| prober.wants_sockets(now));
        if let Some(probed) = prober.report(sockets, now) {
            let mut parts = vec![format!("{ms}: {:?} {:?}", probed.closed, probed.sockets)];
            if !probed.intermittent.is_empty() {
                parts.push(format!("intermittent {:?}", probed.intermittent));
            }
            if !probed.first_answer.is_zero() {
                parts.push(format!("after {:?}", probed.first_answer));
            }
            reports.push(parts.join(" "));
        }
    }
    (reports, accepted)
}

#[track_caller]
fn check(before: Option<Probed>, open: &[Open], expected: &[&str], connects: usize) {
    let (reports, accepted) = play(&[8080], before, open, true);
    assert_eq!(reports, expected);
    assert_eq!(accepted, connects);
}

#[test]
fn a_port_that_opens_costs_one_connect_and_one_report() {
    let open = [("0.0.0.0:8080", 40_200..END)];
    check(closed(&[8080]), &open, &["40200: [] [] after 40s"], 1);
}

#[test]
fn a_closed_port_is_explained_once() {
    let other = [("0.0.0.0:80", 0..END), ("127.0.0.11:41000", 0..END)];
    check(closed(&[8080]), &other, &["1000: [8080] [0.0.0.0:80]"], 0);
    let local = [("0.0.0.0:80", 0..END), ("127.0.0.1:8080", 0..END)];
    let expected = "1000: [8080] [127.0.0.1:8080, 0.0.0.0:80]";
    check(closed(&[8080]), &local, &[expected], 0);
    check(closed(&[8080]), &[], &[], 0);
}

#[test]
fn a_port_is_closed_again_only_for_good() {
    let reload = [("[::]:8080", 0..10_000), ("[::]:8080", 14_000..END)];
    let expected = ["0: [] []", "11400: [] [] intermittent [8080]"];
    check(closed(&[8080]), &reload, &expected, 2);
    let gone = [("[::]:8080", 0..10_000), ("[::]:8080", 60_000..END)];
    let expected = [
        "0: [] []",
        "11400: [] [] intermittent [8080]",
        "15000: [8080] [] intermittent [8080]",
        "60000: [] [] intermittent [8080]",
    ];
    check(closed(&[8080]), &gone, &expected, 2);
}

#[test]
fn a_port_that_is_reopened_at_once_was_kept_open() {
    let reload = [("[::]:8080", 0..10_000), ("[::]:8080", 10_800..END)];
    check(closed(&[8080]), &reload, &["0: [] []"], 2);
}

#[test]
fn a_port_next_to_a_closed_one_must_stay_open_for_a_while() {
    let targets = [21, 31_000, 31_001];
    let open = [("0.0.0.0:21", 0..END), ("0.0.0.0:31001", 0..END)];
    let (reports, _) = play(&targets, closed(&targets), &open, true);
    assert_eq!(reports[0], "0: [31000] [] intermittent [31001]");
    assert_eq!(
        reports.last().unwrap(),
        "10000: [31000] [0.0.0.0:21, 0.0.0.0:31001]"
    );
}

#[test]
fn a_restart_or_an_upgrade_of_the_daemon_closes_no_port() {
    let open = [("0.0.0.0:8080", 0..END)];
    check(closed(&[]), &open, &[], 0);
    check(None, &open, &["0: [] []"], 1);
    check(None, &[], &["0: [8080] []"], 0);
    let explained = Probed {
        closed: vec![8080],
        sockets: vec!["0.0.0.0:80".parse().unwrap()],
        intermittent: vec![8080],
        first_answer: Duration::from_secs(7),
    };
    check(Some(explained), &[("0.0.0.0:80", 0..END)], &[], 0);
}

#[test]
fn without_a_list_of_sockets_connects_are_enough() {
    let open = [("0.0.0.0:8080", 1000..30_000)];
    let (reports, accepted) = play(&[8080], closed(&[8080]), &open, false);
    assert_eq!(
        reports,
        [
            "1400: [] [] after 1s",
            "32800: [] [] intermittent [8080] after 1s",
            "36400: [8080] [] intermittent [8080] after 1s"
        ]
    );
    assert_eq!(accepted, 3);
}

#[test]
fn changing_sockets_are_reported_rarely_and_delay_no_answer() {
    let every_other = (0..50).map(|n| ("0.0.0.0:81", n * 2000..n * 2000 + 1000));
    let mut open: Vec<Open> = every_other.collect();
    open.push(("0.0.0.0:8080", 100_200..END));
    let (reports, _) = play(&[8080], closed(&[8080]), &open, true);
    assert!(reports.len() < 12, "{reports:?}");
    assert_eq!(reports.last().unwrap(), "100200: [] [] after 100s");
}

#[test]
fn every_port_of_a_range_is_tried_before_the_first_report() {
    let range: Vec<u16> = (8000..8200).collect();
    let (reports, accepted) = play(&range, None, &[("0.0.0.0:8199", 0..END)], true);
    assert!(reports[0].starts_with("600: [8000, "), "{}", reports[0]);
    assert!(reports[0].contains("8198]"), "{}", reports[0]);
    assert_eq!(accepted, 1);
}

#[tokio::test]
async fn a_connect_leaves_the_port_to_its_first_client() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let open = Target {
        port: 80,
        address: Some(listener.local_addr().unwrap()),
    };
    let missing = Target {
        port: 90,
        address: None,
    };
    let mut prober = Prober::new(&[open, missing], None, Instant::now());
    prober.connect(&[]).await;
    assert_eq!(prober.report(None, Instant::now()), closed(&[90]));
    let client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (_, first) = listener.accept().await.unwrap();
    assert_eq!(first, client.local_addr().unwrap());
}
