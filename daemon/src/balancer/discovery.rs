//! Finds the balancers that already run.
//!
//! Usually there is none or one. After a hand-over there are also balancers that finish their
//! connections. If a daemon was killed during a hand-over, two balancers listen.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::anyhow;
use futures_util::future::join_all;
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::link::{self, Link};
use crate::layout::Layout;
use crate::network::Generation;

/// Time for a running process to answer. This takes milliseconds unless the machine is busy.
const ANSWER_DEADLINE: Duration = Duration::from_secs(5);

/// The running balancers, by their role.
#[derive(Default)]
pub(super) struct Discovery {
    /// The balancer to use.
    pub(super) current: Option<Link>,
    /// Balancers that only finish their connections.
    pub(super) retired: Vec<Link>,
    /// Balancers that still listen but must be retired.
    pub(super) superseded: Vec<Link>,
    /// Balancers that do not answer, and may still listen.
    pub(super) silent: Vec<Generation>,
    /// The balancer at the main control socket, if it does not answer, and the reason.
    pub(super) stuck: Option<(Generation, anyhow::Error)>,
}

/// What is at a control socket.
pub(super) enum Found {
    Nothing,
    Answering(Box<Link>),
    /// A process that does not answer, or not as expected.
    Silent(Generation, anyhow::Error),
}

impl Discovery {
    /// Looks at every control socket, except those of `known` balancers.
    ///
    /// # Errors
    /// It is not certain whether a process uses the main control socket.
    pub(super) async fn look(layout: &Layout, known: &[PathBuf]) -> io::Result<Self> {
        let main = layout.lb_socket();
        let aside = layout.lb_sockets_aside().into_iter();
        let aside: Vec<_> = aside.filter(|path| !known.contains(path)).collect();
        // At the same time, because each of them may take the whole deadline.
        let (main, looks) = tokio::join!(
            look_at(&main),
            join_all(aside.iter().map(|path| look_at(path)))
        );
        let mut found = Self::default();
        for (path, look) in aside.iter().zip(looks) {
            match look {
                Ok(Found::Nothing) => forget(path),
                Ok(Found::Answering(link)) if link.is_leaving() => found.retired.push(*link),
                Ok(Found::Answering(link)) => found.superseded.push(*link),
                Ok(Found::Silent(process, _)) => found.silent.push(process),
                Err(error) => tracing::warn!(
                    path = %path.display(),
                    %error,
                    "cannot connect to an old balancer"
                ),
            }
        }
        match main? {
            Found::Nothing => {}
            Found::Answering(mut link) if link.is_leaving() => {
                // Its successor needs the path of the control socket.
                link.step_aside().map_err(io::Error::other)?;
                found.retired.push(*link);
            }
            Found::Answering(link) => found.current = Some(*link),
            Found::Silent(process, error) => found.stuck = Some((process, error)),
        }
        // A successor without a table serves no clients, so its predecessor stays in use.
        let is_useful = |link: &Link| link.first().table_version > 0;
        if !found.current.as_ref().is_some_and(is_useful)
            && let Some(best) = found.superseded.pop()
        {
            found.superseded.extend(found.current.replace(best));
        }
        Ok(found)
    }
}

/// Connects to the process at a control socket.
///
/// # Errors
/// It is not certain whether there is a process.
pub(super) async fn look_at(control: &Path) -> io::Result<Found> {
    let error = match timeout(ANSWER_DEADLINE, Link::connect(control)).await {
        Ok(Ok(link)) => return Ok(Found::Answering(Box::new(link))),
        Ok(Err(error)) => error.into(),
        Err(_) => anyhow!("no response within {} s", ANSWER_DEADLINE.as_secs()),
    };
    Ok(match process_at(control).await? {
        Some(process) => Found::Silent(process, error),
        None => Found::Nothing,
    })
}

/// The process that listens on a control socket, even if it does not answer.
async fn process_at(control: &Path) -> io::Result<Option<Generation>> {
    let socket = match UnixStream::connect(control).await {
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::ConnectionRefused | ErrorKind::NotFound
            ) =>
        {
            return Ok(None);
        }
        connected => connected?,
    };
    let pid = socket.peer_cred()?.pid();
    let pid = pid.and_then(|pid| u32::try_from(pid).ok());
    Ok(Some(Generation {
        pid: pid
            .ok_or_else(|| io::Error::other("the process at the control socket has no id here"))?,
        control: control.to_owned(),
    }))
}

/// Ends all balancers of a node on request, also those that do not answer. Their connections have
/// `grace` to end. Returns the process id of the listening one.
///
/// # Errors
/// It is not certain whether a process uses one of the control sockets.
pub(crate) async fn stop_all(layout: &Layout, grace: Duration) -> io::Result<Option<u32>> {
    let mut sockets = vec![layout.lb_socket()];
    sockets.extend(layout.lb_sockets_aside());
    let stops = join_all(sockets.iter().map(|control| stop(control, grace))).await;
    let pids = stops.into_iter().collect::<io::Result<Vec<_>>>()?;
    Ok(pids.into_iter().flatten().next())
}

/// Ends the balancer at a control socket in the same way.
pub(super) async fn stop(control: &Path, grace: Duration) -> io::Result<Option<u32>> {
    Ok(match look_at(control).await? {
        Found::Nothing => None,
        Found::Answering(link) => {
            let pid = link.pid();
            link.stop(grace).await;
            Some(pid)
        }
        Found::Silent(process, _) => {
            link::kill(process.pid);
            Some(process.pid)
        }
    })
}

/// Removes the control socket of a killed balancer. No other process uses its path.
pub(super) fn forget(aside: &Path) {
    match fs::remove_file(aside) {
        Err(error) if error.kind() != ErrorKind::NotFound => tracing::warn!(
            path = %aside.display(),
            %error,
            "cannot remove a dead balancer's socket"
        ),
        Ok(()) | Err(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use tokio::time::Instant;

    use super::super::fake::Fake;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn balancers_that_do_not_answer_are_found_at_the_same_time() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path().to_owned());
        let _silent = ["lb.sock.1", "lb.sock.2"].map(|name| Fake::new(&directory, name));
        let mut old = Fake::new(&directory, "lb.sock.3");
        old.answer();
        let main = Fake::new(&directory, "lb.sock");
        let dead = directory.path().join("lb.sock.4");
        drop(UnixListener::bind(&dead).unwrap());

        let known = [directory.path().join("lb.sock.2")];
        let begun = Instant::now();
        let found = Discovery::look(&layout, &known).await.unwrap();
        assert!(begun.elapsed() < ANSWER_DEADLINE * 2);
        let silent: Vec<_> = found.silent.into_iter().map(|one| one.control).collect();
        assert_eq!(silent, [directory.path().join("lb.sock.1")]);
        let stuck = found.stuck.map(|(process, _)| process.control);
        assert_eq!(stuck, Some(main.control.clone()));
        // It has a table, and serves clients.
        let current = found.current.map(|link| link.generation());
        assert_eq!(current, Some(old.generation()));
        assert!(!dead.exists());
    }
}
