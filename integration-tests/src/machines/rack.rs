//! Starts the emulators, and the switch between them.

use std::{
    env, fs,
    net::Ipv4Addr,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, ensure};

use super::LIMIT;
use crate::{CLIENT, Namespace, cleanup, command, hosts::make_bridge, run::Run, wait_until};

/// Numbers of the machines: `machine1` is at 10.99.0.1.
pub(super) const NUMBERS: [u8; 2] = [1, 2];

/// The memory of both machines, unless a test is about memory.
pub const USUAL_MEMORY_MIB: [u32; 2] = [1536, 1536];

/// The file with the id of the process that holds the switch's namespace.
pub(super) const SWITCH: &str = "switch.pid";

/// Set to `kvm` for hardware virtualisation. The default, `tcg`, works everywhere.
const ACCELERATOR: &str = "SWARMLET_MACHINES_ACCEL";

/// What differs between the processors of the machines.
struct Architecture {
    /// Debian's name.
    name: &'static str,
    options: &'static str,
    console: &'static str,
}

/// A fifth level of page tables only slows the emulator down.
const AMD64: Architecture = Architecture {
    name: "amd64",
    options: "-cpu max,la57=off",
    console: "ttyS0",
};

/// The cores of AWS's Graviton2.
const ARM64: Architecture = Architecture {
    name: "arm64",
    options: "-machine virt,gic-version=3 -cpu neoverse-n1",
    console: "ttyAMA0",
};

/// Calls the real `ssh` with the rack's configuration instead of that of this computer's user.
const SSH: &str = "#!/bin/sh\nexec /usr/bin/ssh -F \"${0%/*}/ssh.conf\" \"$@\"\n";

/// Running machines. Dropping this removes them with their disks.
pub struct Rack {
    emulators: Vec<Child>,
    switch: Namespace,
    run: Run,
}

impl Rack {
    /// Builds the disk unless it is cached, starts a machine for each of at most two sizes, and waits for their login prompts.
    ///
    /// # Errors
    ///
    /// If the disk cannot be built, or a machine does not boot.
    pub fn start(memory_mib: &[u32]) -> Result<Self> {
        let architectures = [arm64_program().map_or(AMD64, |_| ARM64), AMD64];
        let images = [
            build_image(&architectures[0])?,
            build_image(&architectures[1])?,
        ];
        cleanup::remove_dead_runs()?;
        let run = Run::begin()?;
        let switch = Namespace::create(&run.name, "switch", &run.directory.join("switch"))?;
        make_bridge(&switch)?;
        // For logins by hand.
        let own = ["address", "add", "10.99.0.253/24", "dev", "br0"];
        switch.run("ip", &own)?.success()?;
        let holder = switch.holder().as_raw_nonzero().to_string();
        fs::write(run.directory.join(SWITCH), holder)?;
        configure_ssh(&run.directory, &images)?;
        let mut rack = Self {
            emulators: Vec::new(),
            switch,
            run,
        };
        for (index, memory_mib) in memory_mib.iter().enumerate() {
            rack.switch_on(
                NUMBERS[index],
                *memory_mib,
                &architectures[index],
                &images[index],
            )?;
        }
        for (number, emulator) in NUMBERS.into_iter().zip(&mut rack.emulators) {
            let directory = &rack.run.directory;
            wait_until(LIMIT, "a login prompt", || {
                let is_over = emulator.try_wait()?.is_some() || boots(directory, number)? > 0;
                Ok(is_over.then_some(()))
            })
            .and_then(|()| {
                ensure!(emulator.try_wait()?.is_none(), "the emulator has ended");
                Ok(())
            })
            .with_context(|| {
                let said = fs::read(console(directory, number)).unwrap_or_default();
                format!("{}: {}", name(number), String::from_utf8_lossy(&said))
            })?;
        }
        Ok(rack)
    }

    /// The directory with the consoles, and with the files of the [`Laptop`](super::Laptop).
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.run.directory
    }

    /// The namespace of the switch, from which the machines can be reached.
    #[must_use]
    pub fn switch(&self) -> &Namespace {
        &self.switch
    }

    fn switch_on(
        &mut self,
        number: u8,
        memory_mib: u32,
        architecture: &Architecture,
        image: &Path,
    ) -> Result<()> {
        let name = name(number);
        // The switch carries jumbo frames, as that of a VPC does.
        let cable =
            format!("ip tuntap add {name} mode tap && ip link set {name} mtu 9001 master br0 up");
        self.switch.run("sh", &["-c", &cable])?.success()?;
        let accelerator = env::var(ACCELERATOR)
            .ok()
            .filter(|_| architecture.name == AMD64.name);
        let accelerator = accelerator.as_deref().unwrap_or("tcg");
        // Mitigations of speculative execution only slow the emulator down.
        // With systemd's own limits, a boot on a busy computer ends without a console.
        // The gateway forwards nothing. Real hosts have a default route, and swarmlet looks at it.
        let kernel_options = format!(
            "root=/dev/vda console={console} quiet mitigations=off net.ifnames=0 systemd.hostname={name} \
             ip={}::{CLIENT}:255.255.255.0::eth0:none \
             systemd.default_device_timeout_sec={limit} systemd.default_timeout_start_sec={limit}",
            address(number),
            console = architecture.console,
            limit = LIMIT.as_secs()
        );
        // With `snapshot`, writes go to a temporary file, which lasts through reboots.
        let hardware = format!(
            "-accel {accelerator} {options} -smp 2 -m {memory_mib} -nodefaults -display none -serial stdio \
             -kernel kernel -initrd initrd -drive file=disk,format=raw,if=virtio,snapshot=on \
             -device virtio-rng-pci -netdev tap,id=cable,ifname={name},script=no,downscript=no \
             -device virtio-net-pci,netdev=cable,romfile=,mac=52:54:00:99:00:{number:02x}",
            options = architecture.options
        );
        let mut emulator = self.switch.command("env");
        emulator
            .arg("--chdir")
            .arg(image)
            .arg("./qemu")
            .args(hardware.split(' '))
            .args(["-append", &kernel_options]);
        command::log_to(&mut emulator, &console(self.directory(), number))?;
        self.emulators.push(emulator.spawn()?);
        Ok(())
    }
}

impl Drop for Rack {
    fn drop(&mut self) {
        for emulator in &mut self.emulators {
            // This fails only if the process has already ended.
            let _ = emulator.kill();
            let _ = emulator.wait();
        }
    }
}

/// The program in `SWARMLET_MACHINES_ARM64`. If there is one, machine1 has an arm64 processor.
#[must_use]
pub fn arm64_program() -> Option<PathBuf> {
    env::var_os("SWARMLET_MACHINES_ARM64").map(PathBuf::from)
}

pub(super) fn name(number: u8) -> String {
    format!("machine{number}")
}

pub(super) fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 99, 0, number)
}

/// How often a machine has booted. Its console tells this without any work for the machine.
pub(super) fn boots(directory: &Path, number: u8) -> Result<usize> {
    let text = fs::read(console(directory, number))?;
    let prompt = format!("{} login:", name(number));
    Ok(String::from_utf8_lossy(&text).matches(&prompt).count())
}

fn console(directory: &Path, number: u8) -> PathBuf {
    directory.join(format!("{}.console", name(number)))
}

/// Returns the directory with the emulator and the disk.
fn build_image(architecture: &Architecture) -> Result<PathBuf> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("build-machine-image");
    let output = Command::new(&script)
        .arg(architecture.name)
        .stderr(Stdio::inherit())
        .output()?;
    ensure!(output.status.success(), "{} failed", script.display());
    Ok(String::from_utf8(output.stdout)?.trim_end().into())
}

fn configure_ssh(directory: &Path, images: &[PathBuf]) -> Result<()> {
    let hosts = NUMBERS.into_iter().zip(images).map(|(number, image)| {
        let (name, address, image) = (name(number), address(number), image.display());
        format!("Host {name}\nHostName {address}\nIdentityFile {image}/key\n")
    });
    // The default key exchange takes an emulated processor much longer.
    let of_all = format!(
        "Host *\nUser admin\nIdentitiesOnly yes\nKexAlgorithms curve25519-sha256\n\
         StrictHostKeyChecking accept-new\nUserKnownHostsFile {}/known-hosts\nGlobalKnownHostsFile /dev/null\n\
         BatchMode yes\nLogLevel ERROR\n",
        directory.display()
    );
    fs::write(
        directory.join("ssh.conf"),
        hosts.collect::<String>() + &of_all,
    )?;
    let ssh = directory.join("ssh");
    fs::write(&ssh, SSH)?;
    Ok(fs::set_permissions(ssh, fs::Permissions::from_mode(0o755))?)
}
