//! The process of `swarmlet lb`: a stand-alone balancer, or the balancer of a node's daemon.

use anyhow::{Context, Result};
use swarmlet_daemon::{Layout, logging};
use swarmlet_lb::standalone::Start;
use swarmlet_network::relay::{self, Relay};

use crate::args::LbArgs;

/// Runs a balancer, with a configuration file or for a daemon, until it is
/// told to end.
///
/// # Errors
/// The balancer cannot start.
pub(crate) fn run(args: &LbArgs) -> Result<()> {
    if args.detached {
        // Events that end the daemon's session (a closed terminal, Ctrl-C) must not end the
        // balancer.
        rustix::process::setsid().context("cannot start a new session")?;
    }
    let directory = args.control.as_ref().and_then(|control| control.parent());
    let log = directory.map(|directory| Layout::new(directory.to_owned()).lb_log());
    logging::start(log.filter(|_| args.detached));
    // The balancer has separate threads for forwarding. This runtime only serves the control
    // socket.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    if let Some(file) = &args.config {
        let start = if args.takeover {
            Start::TakeOver
        } else {
            Start::Alone
        };
        runtime.block_on(swarmlet_lb::standalone::run(file, start))?;
    }
    if let Some(control) = &args.control {
        let mut config = swarmlet_lb::Config::new(control);
        if !args.ingress_addr.is_empty() {
            config.ingress.clone_from(&args.ingress_addr);
        }
        let relay = args.relay_addr.zip(control.parent()).map(|(listen, data)| {
            let certificates = Layout::new(data.to_owned()).certificates();
            relay::Config::new(certificates, listen)
        });
        let run = swarmlet_lb::run_with(config, |chooser| Relay::start(relay?, chooser));
        runtime.block_on(run)?;
    }
    Ok(())
}
