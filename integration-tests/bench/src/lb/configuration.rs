//! The configuration of each balancer, optimised for the workload according to the balancer's
//! documentation.
//!
//! All balancers have the same number of threads, the same endpoints, round robin, no logging,
//! and an idle timeout of one hour.

use std::fmt::Write as _;

use super::{
    contender::Contender,
    measure::{ENDPOINTS, Setup},
};
use crate::peers::NGINX_STREAM;

/// Maximum number of connections for each balancer: 20,000 open files, with two for each
/// connection.
const MOST_CONNECTIONS: usize = 9_500;

/// The address of the endpoint with this number.
fn endpoint(setup: &Setup<'_>, first_port: u16, number: u16) -> String {
    format!("{}:{}", setup.server, first_port + number)
}

/// swarmlet's stand-alone balancer, which has no settings for workloads.
pub(crate) fn swarmlet(setup: &Setup<'_>) -> String {
    let mut text = format!(
        "ingress = [\"{}\"]\ncontrol = \"{}\"\nthreads = {}\n",
        setup.balancer,
        setup.control().display(),
        setup.cell.layout.threads()
    );
    for (port, first) in setup.listeners() {
        push(&mut text, format_args!("\n[[listeners]]\nport = {port}\n"));
        for number in 0..ENDPOINTS {
            let address = endpoint(setup, first, number);
            push(
                &mut text,
                format_args!("[[listeners.endpoints]]\naddress = \"{address}\"\n"),
            );
        }
    }
    text
}

/// HAProxy. For bulk data it splices in both directions through pipes of 1 MiB, or it has
/// buffers of 512 KiB. The table of system calls verifies the splicing. For small
/// messages splicing costs HAProxy more than it saves. `tcp-smart-accept` and
/// `tcp-smart-connect` save a packet for each connection.
pub(crate) fn haproxy(setup: &Setup<'_>, contender: Contender) -> String {
    let (global, defaults) = match contender {
        _ if !setup.cell.workload.has_bulk() => ("", ""),
        Contender::HaProxyBuffers => ("  tune.bufsize 524288\n", ""),
        _ => (
            "  maxpipes 64\n  tune.pipesize 1048576\n",
            "  option splice-request\n  option splice-response\n",
        ),
    };
    let mut text = format!(
        "global\n\
         \x20 maxconn {MOST_CONNECTIONS}\n\
         \x20 nbthread {}\n\
         {global}\
         defaults\n\
         \x20 mode tcp\n\
         \x20 balance roundrobin\n\
         \x20 maxconn {MOST_CONNECTIONS}\n\
         \x20 timeout connect 5s\n\
         \x20 timeout client 1h\n\
         \x20 timeout server 1h\n\
         \x20 option tcp-smart-accept\n\
         \x20 option tcp-smart-connect\n\
         {defaults}",
        setup.cell.layout.threads()
    );
    for (port, first) in setup.listeners() {
        let backlog = "backlog 65535";
        push(
            &mut text,
            format_args!(
                "listen on{port}\n  bind {}:{port} {backlog}\n",
                setup.balancer
            ),
        );
        for number in 0..ENDPOINTS {
            let address = endpoint(setup, first, number);
            push(&mut text, format_args!("  server s{number} {address}\n"));
        }
    }
    text
}

/// nginx with its stream module. It cannot splice, so it gets large buffers for bulk data.
/// Each worker has a separate queue (`reuseport`).
pub(crate) fn nginx(setup: &Setup<'_>) -> String {
    let directory = setup.testbed.directory().display();
    let buffer = if setup.cell.workload.has_bulk() {
        "512k"
    } else {
        "16k"
    };
    let mut text = format!(
        "load_module {NGINX_STREAM};\n\
         user root;\n\
         daemon off;\n\
         pid {directory}/nginx.pid;\n\
         error_log {directory}/nginx.log error;\n\
         worker_processes {};\n\
         worker_rlimit_nofile 20000;\n\
         events {{ worker_connections 19000; use epoll; multi_accept on; accept_mutex off; }}\n\
         stream {{\n\
         \x20 access_log off;\n\
         \x20 tcp_nodelay on;\n\
         \x20 proxy_connect_timeout 5s;\n\
         \x20 proxy_timeout 1h;\n\
         \x20 proxy_buffer_size {buffer};\n",
        setup.cell.layout.threads()
    );
    for (port, first) in setup.listeners() {
        push(&mut text, format_args!("  upstream to{port} {{\n"));
        for number in 0..ENDPOINTS {
            let address = endpoint(setup, first, number);
            push(&mut text, format_args!("    server {address};\n"));
        }
        let address = setup.balancer;
        push(
            &mut text,
            format_args!(
                "  }}\n  server {{ listen {address}:{port} reuseport backlog=65535; proxy_pass to{port}; }}\n"
            ),
        );
    }
    text.push_str("}\n");
    text
}

/// Address translation with nft, with the endpoints in turn. The hooks are those for incoming
/// packets and for packets from processes on the same machine.
pub(crate) fn nft(setup: &Setup<'_>) -> String {
    let mut rules = String::new();
    for (port, first) in setup.listeners() {
        let endpoints: Vec<String> = (0..ENDPOINTS)
            .map(|number| format!("{number} : {} . {}", setup.server, first + number))
            .collect();
        push(
            &mut rules,
            format_args!(
                "    ip daddr {} tcp dport {port} dnat ip to numgen inc mod {ENDPOINTS} map {{ {} }}\n",
                setup.balancer,
                endpoints.join(", ")
            ),
        );
    }
    format!(
        "table ip bench {{\n\
         \x20 chain in {{\n    type nat hook prerouting priority -100;\n{rules}  }}\n\
         \x20 chain own {{\n    type nat hook output priority -100;\n{rules}  }}\n}}\n"
    )
}

fn push(text: &mut String, line: std::fmt::Arguments<'_>) {
    // Writing to a string cannot fail.
    let _ = text.write_fmt(line);
}
