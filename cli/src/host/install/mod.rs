//! `install` and `uninstall`: the program, its systemd units and its settings on this machine.
//!
//! Both commands can be repeated. The Debian package does the same with dpkg's mechanisms;
//! `packaging/` has the files for both. Start reading at [`install`]. [`files`] defines the
//! files, and [`mod@halt`] stops a node.

pub(crate) mod earlier_nodes;
mod files;
mod place;
pub(crate) mod settings;
pub(crate) mod systemd;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use swarmlet_daemon::Layout;
use swarmlet_daemon::halt::{self, Halted};

use crate::args::host::{InstallArgs, UninstallArgs};
use crate::output::print;
use files::Files;
use place::Change;

/// Installs the program, its units and its settings, and starts the daemon.
///
/// # Errors
/// An error for the user.
pub(crate) async fn install(args: &InstallArgs) -> Result<()> {
    let files = Files::of_this_machine();
    let own = std::env::current_exe().context("cannot find the path of the swarmlet binary")?;
    let program = files.program_for(&own);
    if args.print {
        return print(&files.describe(&program)).map_err(Into::into);
    }
    need_root("install")?;
    if let Some(unit) = files.packaged_unit() {
        bail!(
            "swarmlet is already installed by a package ({}): upgrade the package, or remove it \
             first",
            unit.display()
        );
    }
    if !systemd::runs() {
        bail!(
            "systemd is not running on this machine: run `{} daemon` with your own service manager, or use `swarmlet \
             init` and `swarmlet join`, which start the daemon if none is running",
            own.display()
        );
    }
    let mut changes = vec![files.place_program(&own, &program)?];
    changes.push(files.place_unit(&program)?);
    changes.push(files.place_lb()?);
    changes.push(files.place_needrestart()?);
    changes.push(files.place_settings()?);
    for change in &changes {
        print(&format!("{change}\n"))?;
    }
    systemd::run(&["daemon-reload"])?;
    systemd::run(&["--quiet", "enable", systemd::UNIT])?;
    if args.no_start {
        print(
            "Enabled the swarmlet daemon. It starts at the next boot, or with `systemctl start \
             swarmlet`.\n",
        )?;
        return Ok(());
    }
    start(&files, &changes[..2]).await?;
    print("The swarmlet daemon is running. Next, run `swarmlet init` or `swarmlet join`.\n")?;
    Ok(())
}

/// Starts the unit, or restarts it if the program or the unit has changed.
async fn start(files: &Files, changes: &[Change]) -> Result<()> {
    if systemd::is_active() {
        if changes.iter().any(Change::is_one) {
            systemd::run(&["restart", systemd::UNIT])?;
        }
        return Ok(());
    }
    // A daemon that was started by `init` or `join` uses the data directory. Stop it, so that
    // systemd can take over.
    let layout = layout(files)?;
    if let Some(pid) = halt::stop_daemon(&layout).await? {
        print(&format!(
            "Stopped the daemon that ran without systemd (pid {pid}); its tasks and the balancer \
             continue to run.\n"
        ))?;
    }
    systemd::run(&["start", systemd::UNIT])
}

/// Removes everything that [`install`] has installed.
///
/// # Errors
/// An error for the user.
pub(crate) async fn uninstall(args: &UninstallArgs) -> Result<()> {
    need_root("uninstall")?;
    let files = Files::of_this_machine();
    let installed = files.installed_program()?;
    if installed.is_none()
        && let Some(unit) = files.packaged_unit()
    {
        bail!(
            "swarmlet was installed by a package ({}): remove the package (apt-get remove \
             swarmlet, or dnf remove swarmlet)",
            unit.display()
        );
    }
    let layout = layout(&files)?;
    if args.purge && !args.force && layout.root().is_dir() && layout.load()?.is_some() {
        bail!(
            "this node belongs to a cluster, and --purge deletes the node's state: run `swarmlet leave`; to purge \
             anyway, pass --force"
        );
    }
    if installed.is_some() && systemd::runs() {
        systemd::run(&["--quiet", "disable", "--now", systemd::UNIT])?;
    }
    // A process that cannot be stopped must not prevent the removal of the rest.
    match halt_all(&layout).await {
        Ok(halted) => print(&halted.to_string())?,
        Err(error) => eprintln!("WARNING: the node was not stopped completely: {error:#}"),
    }
    files.remove_socket_dir();
    for removed in files.remove_program_and_units(installed.as_deref())? {
        print(&format!("Removed {}\n", removed.display()))?;
    }
    if systemd::runs() {
        systemd::run(&["daemon-reload"])?;
    }
    if args.purge {
        for removed in files.purge(layout.root())? {
            print(&format!("Removed {}\n", removed.display()))?;
        }
    } else {
        let kept = files.kept(layout.root());
        if !kept.is_empty() {
            print(&format!("Kept {} (--purge removes it).\n", list(&kept)))?;
        }
    }
    Ok(())
}

/// `swarmlet halt`: stops this machine's node completely and keeps its state. The removal of a
/// package calls it.
///
/// # Errors
/// Something could not be stopped.
pub(crate) async fn halt() -> Result<()> {
    need_root("halt")?;
    let halted: Halted = halt_all(&layout(&Files::of_this_machine())?).await?;
    print(&halted.to_string())?;
    Ok(())
}

/// Also stops a node whose files are damaged or gone. Otherwise its tasks would outlive the program.
async fn halt_all(layout: &Layout) -> Result<Halted> {
    if matches!(layout.load(), Ok(Some(_))) && layout.node_id().is_some() {
        return halt::halt(layout).await;
    }
    let halted = halt::halt(layout).await;
    // Fails if the daemon is still running. Other errors come from the files, which the search does not need.
    halt::stop_daemon(layout).await?;
    if let Some(note) = earlier_nodes::search(layout)?.stop().await?.note() {
        print(&format!("{note}\n"))?;
    }
    Ok(halted.unwrap_or_default())
}

/// The data directory of the installed daemon.
fn layout(files: &Files) -> Result<Layout> {
    Ok(Layout::new(files.data_dir()?))
}

fn need_root(command: &str) -> Result<()> {
    if rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let print = match command {
        "install" => "; `swarmlet install --print` prints the files that it would write",
        _ => "",
    };
    bail!("`swarmlet {command}` must be run as root (try sudo){print}")
}

fn list(paths: &[PathBuf]) -> String {
    let names: Vec<_> = paths.iter().map(|path: &PathBuf| show(path)).collect();
    names.join(", ")
}

fn show(path: &Path) -> String {
    path.display().to_string()
}
