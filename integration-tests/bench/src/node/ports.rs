//! Measures how soon a published port accepts connections.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpStream},
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result, anyhow, ensure};
use swarmlet_integration_tests::{Load, wait_until};

use super::member::{InForce, Node};
use crate::table::{Figure, Sample};

/// First port for services with a single port, and for the service with all ports. Tasks do not
/// use this range.
const SINGLY_FROM: u16 = 2_500;
const AT_ONCE_FROM: u16 = 10_000;

/// Pause between two connection attempts: much shorter than the measured time, but long enough
/// not to use much processor time.
const POLL: Duration = Duration::from_micros(200);

/// Maximum time until a port accepts.
const LIMIT: Duration = Duration::from_secs(30);

/// Creates one service after the other, each with one port.
pub(crate) fn singly(node: &Node, ports: u16) -> Result<Sample> {
    let before = node.tables()?.last().map_or(0, |table| table.ports);
    let mut accepted = Vec::new();
    let mut from_command = Vec::new();
    for number in 0..ports {
        let port = SINGLY_FROM + number;
        let first = node.namespace().thread(move || first_accept(port))?;
        let typed = now_us()?;
        let (name, publish) = (format!("port{port}"), format!("{port}:80"));
        let line = [
            "service",
            "create",
            "--detach",
            "--replicas=0",
            "--name",
            &name,
        ];
        node.run(&[&line[..], &["--publish", &publish, "whoami"]].concat())?;
        let first = first.join().map_err(|_| anyhow!("the poller panicked"))??;
        let first = first.with_context(|| format!("port {port}"))?;
        from_command.push((
            Figure::Shown("from the start of the command, ms"),
            milliseconds(typed, first),
        ));
        accepted.push(first);
        if (number + 1) % 100 == 0 {
            eprintln!("{} of {ports} ports published", number + 1);
        }
    }
    // The port accepts connections slightly before the table is completely applied and logged.
    let last = before + u64::from(ports);
    let tables = wait_until(LIMIT, "the last table in the log", || {
        let tables = node.tables()?;
        let is_there = tables.iter().any(|table| table.ports == last);
        Ok(is_there.then_some(tables))
    })?;
    let from_table = (1..).zip(&accepted).map(|(number, first)| {
        let table = tables.iter().find(|table| table.ports == before + number);
        let table = table.with_context(|| format!("no table of {number} ports in the log"))?;
        let took = milliseconds(table.at_us - table.took_us, *first);
        Ok((Figure::Shown("from the balancer's new table, ms"), took))
    });
    from_table.chain(from_command.into_iter().map(Ok)).collect()
}

/// Creates one service with all ports.
pub(crate) fn at_once(node: &Node, ports: u16) -> Result<Sample> {
    let before = node.tables()?.last().map_or(0, |table| table.ports);
    let publish: Vec<String> = (0..ports)
        .map(|number| format!("--publish={}:80", AT_ONCE_FROM + number))
        .collect();
    let mut line = vec!["service", "create", "--detach", "--name=many"];
    line.extend(publish.iter().map(String::as_str));
    line.push("whoami");
    node.run(&line)?;
    let table: InForce = wait_until(LIMIT, "the table of all ports", || {
        let all = before + u64::from(ports);
        let tables = node.tables()?;
        Ok(tables.into_iter().find(|table| table.ports == all))
    })?;
    let connects = node.namespace().thread(move || {
        let ports = (0..ports).map(|number| AT_ONCE_FROM + number);
        ports.map(connect_time).collect::<Result<Vec<f64>>>()
    })?;
    let connects = connects
        .join()
        .map_err(|_| anyhow!("the client panicked"))???;
    node.wait_for_endpoints(AT_ONCE_FROM + ports - 1, 1)?;
    let load = Load {
        targets: (0..ports).map(|n| address(AT_ONCE_FROM + n)).collect(),
        ..Load::new(address(AT_ONCE_FROM), u64::from(ports))
    };
    let report = load.run(node.namespace())?;
    ensure!(report.failed() == 0, "{:?}", report.messages);
    let answered = report.answered();
    ensure!(
        answered == u64::from(ports),
        "{answered} of {ports} ports answered"
    );
    let applied = Figure::Shown("from the balancer's new table until all ports accept, ms");
    let mut sample = vec![(applied, milliseconds(0, table.took_us))];
    sample.extend(
        connects
            .into_iter()
            .map(|took| (Figure::Shown("then a connection to each, ms"), took)),
    );
    Ok(sample)
}

fn address(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Time of the first successful connection to the port, in microseconds since the Unix epoch.
fn first_accept(port: u16) -> Result<u64> {
    let end = Instant::now() + LIMIT;
    loop {
        match TcpStream::connect(address(port)) {
            Ok(_) => return now_us(),
            Err(error) if Instant::now() > end => {
                return Err(error).with_context(|| format!("not accepted within {LIMIT:?}"));
            }
            Err(_) => thread::sleep(POLL),
        }
    }
}

fn connect_time(port: u16) -> Result<f64> {
    let begun = Instant::now();
    TcpStream::connect(address(port)).with_context(|| format!("port {port} is in force"))?;
    Ok(begun.elapsed().as_secs_f64() * 1e3)
}

fn now_us() -> Result<u64> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    Ok(u64::try_from(now.as_micros())?)
}

/// Negative if the second time is earlier.
#[expect(clippy::cast_precision_loss, reason = "times of a run")]
fn milliseconds(from_us: u64, to_us: u64) -> f64 {
    let between = i128::from(to_us) - i128::from(from_us);
    between as f64 / 1e3
}
