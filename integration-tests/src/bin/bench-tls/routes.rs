//! The ports with routes for plain HTTP, which each balancer has in addition to its port with TLS.

use std::{fmt::Write as _, fs, path::Path};

use anyhow::Result;

/// How many routes each of these ports has. All have the same name, and the paths `/r0`, `/r1` and so on.
pub(crate) const COUNTS: [u16; 2] = [1, 1000];

/// The port with this many routes, of the balancer whose port with TLS is `base`.
pub(crate) fn port(base: u16, count: u16) -> u16 {
    base + 100 + count
}

/// Listeners for swarmlet's file.
pub(crate) fn swarmlet(base: u16, name: &str, endpoint: u16) -> Result<String> {
    let mut text = String::new();
    for count in COUNTS {
        let port = port(base, count);
        for number in 0..count {
            writeln!(
                text,
                r#"[[listeners]]
port = {port}
route = {{ hosts = ["{name}"], path = "/r{number}" }}
endpoints = [{{ address = "127.0.0.1:{endpoint}" }}]"#
            )?;
        }
    }
    Ok(text)
}

/// Sections for HAProxy's file. A map is its fastest way to choose among many backends.
pub(crate) fn haproxy(base: u16, name: &str, endpoint: u16, directory: &Path) -> Result<String> {
    let mut text = "defaults
  mode http
  timeout connect 5s
  timeout client 1h
  timeout server 1h
  http-reuse always
"
    .to_owned();
    for count in COUNTS {
        let (port, mut routes) = (port(base, count), String::new());
        for number in 0..count {
            writeln!(routes, "{name}/r{number}/ b{count}_{number}")?;
            writeln!(text, "backend b{count}_{number}")?;
            writeln!(text, "  server endpoint 127.0.0.1:{endpoint}")?;
        }
        let map = directory.join(format!("{port}.map"));
        fs::write(&map, routes)?;
        writeln!(
            text,
            "frontend f{count}
  bind 127.0.0.1:{port}
  http-request set-header X-Forwarded-Proto http
  http-request set-header X-Forwarded-For %[src]
  http-request set-header X-Forwarded-Host %[req.hdr(host)]
  use_backend %[base,map_beg({})]",
            map.display()
        )?;
    }
    Ok(text)
}
