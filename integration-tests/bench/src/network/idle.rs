//! The memory of an idle connection in each relay.

use anyhow::Result;

use crate::{
    client::{Idle, enter},
    table::{Figure, Sample},
    usage::settled_bytes,
    way::Way,
};

pub(super) const TABLE: &str = "idle connections";
pub(super) const ABOUT: &str = "The growth of each relay's resident memory with 4,000 connections, divided by this \
    number: after they were opened, and after one request on each. The kernel's memory for the sockets is not counted.";

/// The first host's relay needs two files for each connection of both ways, and has 20,000.
const CONNECTIONS: u64 = 4_000;

pub(super) fn measure(one_host: &Way, two_hosts: &Way) -> Result<Vec<(String, Sample)>> {
    let ways: [(&Way, &[&str]); 2] = [
        (
            two_hosts,
            &["two hosts: the client's", "two hosts: the server's"],
        ),
        (one_host, &["one host"]),
    ];
    // All connections stay open until the end, so that later ones cannot reuse their memory.
    let (mut rows, mut clients) = (Vec::new(), Vec::new());
    for (way, names) in ways {
        let memory = || {
            way.proxies
                .iter()
                .map(|relay| settled_bytes(&[*relay]))
                .collect::<Result<Vec<_>>>()
        };
        let before = memory()?;
        let mut idle = Idle::open(enter(way.client), way.target, CONNECTIONS)?;
        let open = memory()?;
        idle.exchange()?;
        let used = memory()?;
        clients.push(idle);
        for (relay, name) in names.iter().enumerate() {
            let each = |bytes: &[u64]| {
                bytes[relay].saturating_sub(before[relay]) as f64 / CONNECTIONS as f64
            };
            let sample = vec![
                (Figure::Shown("bytes per connection"), each(&open)),
                (Figure::Shown("after a request"), each(&used)),
            ];
            rows.push(((*name).to_owned(), sample));
        }
    }
    Ok(rows)
}
