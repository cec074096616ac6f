//! Measures what clients notice of one bad server among ten. See `outliers/method.md`.

mod traffic;

use std::fmt::Write as _;

use anyhow::{Result, anyhow};

use self::traffic::{Fault, SERVERS};
use crate::{
    peers,
    report::Subject,
    session::{Comparison, Session},
    table::Sample,
    testbed::Testbed,
    tls::servers::{HAPROXY, NGINX, SWARMLET, Server},
};

pub(crate) const SUBJECT: Subject = Subject {
    name: "outliers",
    title: "One bad server of ten, compared with HAProxy and nginx",
    method: include_str!("outliers/method.md"),
};

const THREE: &str = "three swarmlets";
const OFF: &str = "swarmlet without detection";

const FAULTS: [(&str, Fault); 4] = [
    ("all healthy", Fault::None),
    ("one is ten times slower", Fault::Slow),
    ("one answers 500", Fault::Failing),
    ("one never answers", Fault::Silent),
];

pub(crate) fn measure(session: &mut Session) -> Result<()> {
    session.uses(peers::haproxy_version()?);
    session.uses(peers::nginx_version()?);
    let testbed = Testbed::start()?;
    // Each turn has new ports, because its servers run until the benchmark ends.
    let mut first_port = 9_000;
    for (name, fault) in FAULTS {
        let comparison = Comparison {
            name,
            about: "600 requests a second for 20 s.",
            rows: &[SWARMLET, THREE, OFF, HAPROXY, NGINX],
            ratios: &[(SWARMLET, HAPROXY), (SWARMLET, NGINX)],
            rounds: session.few_rounds(),
        };
        session.compare(&comparison, |row| {
            first_port += 2 * SERVERS;
            turn(&testbed, row, fault, first_port)
        })?;
    }
    Ok(())
}

/// The servers have the ports from `first_port` on, and the balancers the next ones.
fn turn(testbed: &Testbed, row: &'static str, fault: Fault, first_port: u16) -> Result<Sample> {
    let ports: Vec<u16> = (first_port + SERVERS..)
        .take(if row == THREE { 3 } else { 1 })
        .collect();
    let start = |port: &u16| balancer(testbed, row, *port, first_port);
    let serving = testbed
        .balancer()
        .thread(move || traffic::serve(first_port, fault))?;
    serving
        .join()
        .map_err(|_| anyhow!("a thread panicked"))???;
    let _balancers = ports.iter().map(start).collect::<Result<Vec<_>>>()?;
    let asking = testbed.balancer().thread(move || traffic::ask(&ports))?;
    asking.join().map_err(|_| anyhow!("a thread panicked"))??
}

fn balancer(testbed: &Testbed, row: &'static str, port: u16, first_port: u16) -> Result<Server> {
    let mut servers = String::new();
    for server in first_port..first_port + SERVERS {
        match row {
            HAPROXY => writeln!(servers, "  server s{server} 127.0.0.1:{server}"),
            NGINX => write!(servers, "server 127.0.0.1:{server}; "),
            _ => write!(servers, "{{ address = '127.0.0.1:{server}' }}, "),
        }?;
    }
    let directory = testbed.directory().display();
    let (program, arguments, configuration) = match row {
        HAPROXY => (
            peers::HAPROXY.into(),
            &["-db", "-q", "-f"][..],
            format!(
                "defaults\n  mode http\n  timeout connect 5s\n  timeout client 1m\n  timeout server 1m\n\
                 listen site\n  bind 127.0.0.1:{port}\n  balance leastconn\n  http-reuse always\n  \
                 default-server check observe layer7 error-limit 3 on-error mark-down\n{servers}"
            ),
        ),
        NGINX => (
            peers::NGINX.into(),
            &["-c"][..],
            format!(
                r#"user root; daemon off; master_process off; pid {directory}/{port}.pid; error_log stderr crit;
events {{ worker_connections 4096; }}
http {{
  access_log off;
  upstream site {{ least_conn; {servers} keepalive 64; }}
  server {{
    listen 127.0.0.1:{port};
    proxy_http_version 1.1; proxy_set_header Connection ""; proxy_next_upstream error timeout http_500;
    location / {{ proxy_pass http://site; }}
  }}
}}"#
            ),
        ),
        _ => (
            peers::balancer(false)?,
            &["lb", "--config"][..],
            format!(
                "ingress = ['127.0.0.1']\n[[listeners]]\nport = {port}\nroute = {{ path = '/' }}\n\
                 endpoints = [{servers}]\n{}",
                if row == OFF {
                    "outlier_detection = false"
                } else {
                    ""
                }
            ),
        ),
    };
    let mut command = testbed.balancer().command(program);
    command.args(arguments).env("SWARMLET_LOG", "error");
    Server::start(testbed, row, port, &mut command, &configuration)
}
