//! `swarmlet top` in tmux, connected to the cluster through SSH.

use anyhow::{Result, ensure};
use swarmlet_integration_tests::wait_until;

use super::computer::Computer;
use crate::cluster::SOON;

/// The cluster must have the service `ng` with three tasks and a published port.
pub(super) fn shows_the_cluster(computer: &Computer<'_>) -> Result<()> {
    // The shell waits, so that the screen after the end of `top` can be read.
    let line = "echo before; ./swarmlet top; echo ended with $?; sleep 120";
    computer.tmux(&["new-session", "-d", "-x", "80", "-y", "24", line])?;
    let used = use_top(computer);
    used.and(computer.tmux(&["kill-server"]).map(drop))
}

fn use_top(computer: &Computer<'_>) -> Result<()> {
    let overview = [
        "3 nodes",
        "> ng",
        "3/3",
        "reserved",
        "BALANCER OF",
        "EVENTS",
        "q quit",
    ];
    shows(computer, &overview)?;
    computer.tmux(&["send-keys", "l"])?;
    shows(computer, &["LOG of ng."])?;
    computer.tmux(&["send-keys", "q"])?;
    computer.tmux(&["resize-window", "-x", "132", "-y", "40"])?;
    wait_until(SOON, "a screen of the new size", || {
        let screen = shows(computer, &overview)?;
        ensure!(screen.lines().next().map(str::len) == Some(132), "{screen}");
        Ok(Some(()))
    })?;
    computer.tmux(&["send-keys", "q"])?;
    shows(computer, &["before\nended with 0\n"]).map(drop)
}

/// Waits for a screen with all of these texts.
fn shows(computer: &Computer<'_>, texts: &[&str]) -> Result<String> {
    wait_until(SOON, "the screen", || {
        let screen = computer.tmux(&["capture-pane", "-p"])?;
        for text in texts {
            ensure!(screen.contains(text), "no {text:?} in\n{screen}");
        }
        Ok(Some(screen))
    })
}
