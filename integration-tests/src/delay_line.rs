//! A long way between two namespaces.

use std::{
    io::{BufRead as _, BufReader},
    net::Ipv4Addr,
    process::{Child, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};

use crate::Namespace;

/// Delays all packets between two addresses, until it is dropped.
pub struct DelayLine(Child);

impl DelayLine {
    /// Connects two namespaces, each with its address, by interfaces with the MTU of EC2.
    ///
    /// # Errors
    ///
    /// If the machine has no `/dev/net/tun`.
    pub fn start(
        near: (&Namespace, Ipv4Addr),
        far: (&Namespace, Ipv4Addr),
        round_trip: Duration,
    ) -> Result<Self> {
        let mut command = near.0.command("python3");
        let delay = (round_trip / 2).as_secs_f64().to_string();
        command.args(["-c", include_str!("delay_line.py"), &delay]);
        let mut line = Self(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()?,
        );
        let mut ready = String::new();
        BufReader::new(line.0.stdout.take().context("no standard output")?)
            .read_line(&mut ready)?;
        ensure!(ready == "ready\n", "the delay line needs /dev/net/tun");
        let holder = far.0.holder().as_raw_nonzero().to_string();
        near.0
            .run("ip", &["link", "set", "far", "netns", &holder])?
            .success()?;
        for ((side, own), device, other) in [(near, "near", far.1), (far, "far", near.1)] {
            let script = format!(
                "ip link set {device} mtu 9000 txqueuelen 10000 up && ip route add {other} dev {device} src {own}"
            );
            side.run("sh", &["-c", &script])?.success()?;
        }
        Ok(line)
    }
}

impl Drop for DelayLine {
    fn drop(&mut self) {
        // This closes its standard input. It then ends, and its interfaces vanish with their routes.
        let _ = self.0.wait();
    }
}
