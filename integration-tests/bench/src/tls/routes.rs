//! The configurations with routes for plain HTTP. All routes have the same name, and the paths `/r0`, `/r1` and so on.

use std::{fmt::Write as _, fs, path::Path};

use anyhow::Result;

/// Listeners for swarmlet's file.
pub(crate) fn swarmlet(
    port: u16,
    count: u16,
    name: &str,
    [endpoint, second]: [u16; 2],
) -> Result<String> {
    let mut text = String::new();
    for number in 0..count {
        writeln!(
            text,
            r#"[[listeners]]
port = {port}
route = {{ hosts = ["{name}"], path = "/r{number}" }}
endpoints = [{{ address = "127.0.0.1:{endpoint}" }}, {{ address = "127.0.0.1:{second}" }}]"#
        )?;
    }
    Ok(text)
}

/// Sections for HAProxy's file. A map is its fastest way to choose among many backends.
pub(crate) fn haproxy(
    port: u16,
    count: u16,
    name: &str,
    [endpoint, second]: [u16; 2],
    directory: &Path,
) -> Result<String> {
    let (mut text, mut routes) = (String::new(), String::new());
    for number in 0..count {
        writeln!(routes, "{name}/r{number}/ b{number}")?;
        writeln!(text, "backend b{number}")?;
        writeln!(text, "  server endpoint 127.0.0.1:{endpoint}")?;
        writeln!(text, "  server second 127.0.0.1:{second}")?;
    }
    let map = directory.join(format!("{port}.map"));
    fs::write(&map, routes)?;
    writeln!(
        text,
        "frontend routes
  bind 127.0.0.1:{port}
  http-request set-header X-Forwarded-Proto http
  http-request set-header X-Forwarded-For %[src]
  http-request set-header X-Forwarded-Host %[req.hdr(host)]
  use_backend %[base,map_beg({})]",
        map.display()
    )?;
    Ok(text)
}
