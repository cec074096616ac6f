//! `swarmlet top`: the cluster, live, in the terminal.
//!
//! ```text
//! keys ───────────────┐
//! lists, every 2 s ───┼─▶ News ─▶ Model ─▶ screen ─▶ ratatui ─▶ terminal
//! events ─────────────┤             │
//! the log of a task ──┘◀── which ───┘
//! ```
//!
//! [`model`] and [`screen`] are pure: the same news give the same screen. [`feed`] reads from the daemon, with the calls
//! that other commands use as well. Nothing happens between two news, so an idle screen costs nothing but the lists.
//!
//! - Heartbeats carry what all programs of a host use. Only the leader keeps this, in memory (`NodeView`). No decision
//!   reads it: tasks are placed by reservations.
//! - The balancer's table is that of the local node. Its rates are differences between two reports of the same process.
//! - If the daemon is gone, the last screen stays, and says that it is out of date.

mod balancer;
pub(crate) mod events;
pub(crate) mod feed;
pub(crate) mod hosts;
mod layout;
mod log;
pub(crate) mod model;
pub(crate) mod problems;
mod screen;
pub(crate) mod services;
#[cfg(test)]
mod tests;

use std::io::{self, IsTerminal};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use ratatui::DefaultTerminal;
use swarmlet_proto::clock::now;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::args::TopArgs;
use crate::remote::Target;
use feed::{Feeds, News};
use model::{Model, Wish};

/// Number of news that wait for the screen. A log with many lines waits at the daemon, not here.
const WAITING: usize = 16;

/// Minimum time between two screens. It is too short to be noticed, and limits the work for a log with many lines.
const PAUSE: Duration = Duration::from_millis(50);

/// Shows the cluster until the user quits.
///
/// # Errors
/// There is no terminal, or the daemon cannot be reached at the start.
pub(crate) async fn run(args: &TopArgs, target: &Target) -> Result<()> {
    if !io::stdin().is_terminal() || !io::stdout().is_terminal() {
        bail!("top needs a terminal: use `swarmlet service ls` or `swarmlet events` instead");
    }
    // Errors such as a missing permission are better read outside of the screen.
    let client = target.connect().await?;
    client.services().await?;
    let mut terminated = signal(SignalKind::terminate())?;
    let mut hung_up = signal(SignalKind::hangup())?;
    let (sender, news) = mpsc::channel(WAITING);
    let feeds = Feeds::start(target, args.interval, sender);
    let mut terminal = ratatui::try_init().context("cannot use the terminal")?;
    let shown = tokio::select! {
        shown = show(&mut terminal, feeds, news) => shown,
        _ = terminated.recv() => Ok(()),
        _ = hung_up.recv() => Ok(()),
    };
    ratatui::try_restore().context("cannot restore the terminal: run `reset`")?;
    shown
}

async fn show(
    terminal: &mut DefaultTerminal,
    mut feeds: Feeds,
    mut news: mpsc::Receiver<News>,
) -> Result<()> {
    let mut model = Model::default();
    loop {
        terminal.draw(|frame| screen::draw(&model, frame.area(), frame.buffer_mut()))?;
        let Some(mut next) = news.recv().await else {
            return Ok(());
        };
        loop {
            match model.take(next, now()) {
                Wish::Nothing => {}
                Wish::Quit => return Ok(()),
                Wish::Log(task) => feeds.read_log(task),
            }
            next = match news.try_recv() {
                Ok(next) => next,
                Err(_) => break,
            };
        }
        sleep(PAUSE).await;
    }
}
