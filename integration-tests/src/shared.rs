//! Shares hosts between the tests of a binary, and gives a test exclusive use of the machine.
//!
//! Starting hosts takes seconds, so tests reuse them one after the other. Each test gets its own
//! hosts: free ones if there are any, otherwise new ones.
//!
//! The test runner decides only when a test's thread starts. How many tests use hosts at the same
//! time is decided here, and tests that need the machine for themselves wait until all others have
//! ended: between the others, each of them would leave the machine idle twice. For this, the runner
//! needs more threads than there are such tests; with fewer, the tests only take longer.

use std::{
    io::{self, Write},
    ops::Deref,
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    thread::{self, ThreadId},
    time::Instant,
};

use anyhow::{Result, ensure};

use crate::{Host, Hosts, Image};

/// Number of tests that use hosts at the same time. Their time limits hold on two processors only if
/// no more than two tests start containers.
const TESTS_AT_ONCE: usize = 2;

/// The disks of hosts are in memory. If the hosts for every image and number stayed, they would take over 20 GB.
const MAX_FREE: usize = TESTS_AT_ONCE;

/// Hosts that no test currently uses, in their initial state, with the name of their image. The oldest are first.
static FREE: Mutex<Vec<(String, Hosts)>> = Mutex::new(Vec::new());

static MACHINE: Machine = Machine::new();

/// Hosts for the duration of one test.
pub struct SharedHosts {
    /// `None` only during the drop.
    hosts: Option<Hosts>,
    image: String,
    taken: Instant,
    is_reused: bool,
    _share: Share<'static>,
}

impl Hosts {
    /// Returns hosts in their initial state, as after a [start](Self::start), for one test.
    ///
    /// # Errors
    ///
    /// Same as [`start`](Self::start).
    pub fn shared(count: u8, image: &Image) -> Result<SharedHosts> {
        let share = MACHINE.share();
        let taken = Instant::now();
        let free = {
            let mut free = lock(&FREE);
            let fitting = free.iter().position(|(name, hosts)| {
                *name == image.name && hosts.iter().len() == usize::from(count)
            });
            fitting.map(|index| free.remove(index).1)
        };
        let hosts = match free {
            Some(hosts) => {
                hosts.iter().try_for_each(Host::restart_engine)?;
                hosts
            }
            None => Self::start(count, image)?,
        };
        Ok(SharedHosts {
            hosts: Some(hosts),
            image: image.name.clone(),
            taken,
            is_reused: true,
            _share: share,
        })
    }
}

impl SharedHosts {
    /// Removes the hosts after this test, which changes more than a [reset](Hosts::reset) restores.
    pub fn do_not_reuse(&mut self) {
        self.is_reused = false;
    }
}

impl Deref for SharedHosts {
    type Target = Hosts;

    fn deref(&self) -> &Hosts {
        self.hosts.as_ref().expect("hosts are there until the drop")
    }
}

impl Drop for SharedHosts {
    fn drop(&mut self) {
        let test = thread::current().name().unwrap_or("main").to_owned();
        print(&format!(
            "{test}: {:.1} s",
            self.taken.elapsed().as_secs_f64()
        ));
        let Some(hosts) = self.hosts.take().filter(|_| self.is_reused) else {
            return;
        };
        // Reset now and not before the next test, because a test that has the machine for itself
        // would share it with the processes that this one left.
        let paused = || hosts.iter().try_for_each(Host::pause_engine);
        match hosts.reset().and_then(|()| paused()) {
            Ok(()) => {
                let mut free = lock(&FREE);
                free.push((self.image.clone(), hosts));
                let oldest = (free.len() > MAX_FREE).then(|| free.remove(0));
                // A removal takes a second, in which other tests may take hosts.
                drop(free);
                drop(oldest);
            }
            Err(error) => print(&format!(
                "{test} left hosts that are now removed: {error:#}"
            )),
        }
    }
}

/// Prints a line directly to stderr, because the test runner shows a test's output only if it fails.
fn print(line: &str) {
    let _ = io::stderr().write_all(format!("hosts: {line}\n").as_bytes());
}

/// Waits until no other test uses hosts or waits for them, and blocks the other tests until the guard
/// is dropped. This is for tests with time limits that a busy machine cannot keep. Call it before the
/// test takes its hosts.
///
/// # Errors
///
/// If this test already has hosts.
pub fn alone() -> Result<Alone> {
    MACHINE.alone()
}

/// Tracks the tests that use hosts. Unlike with a read-write lock, the thread with exclusive use
/// may also take a share.
struct Machine {
    users: Mutex<Users>,
    changed: Condvar,
}

struct Users {
    sharing: Vec<ThreadId>,
    alone: Option<ThreadId>,
    /// Number of tests that wait for a share. Exclusive use comes after them.
    waiting: usize,
}

/// While this exists, no other thread has exclusive use.
struct Share<'a> {
    machine: &'a Machine,
    thread: ThreadId,
}

/// While this exists, no other test of this binary uses hosts.
#[must_use]
pub struct Alone(&'static Machine);

impl Machine {
    const fn new() -> Self {
        Self {
            users: Mutex::new(Users {
                sharing: Vec::new(),
                alone: None,
                waiting: 0,
            }),
            changed: Condvar::new(),
        }
    }

    fn share(&self) -> Share<'_> {
        let own = thread::current().id();
        lock(&self.users).waiting += 1;
        let mut users = self.wait_while(|users| match users.alone {
            Some(alone) => alone != own,
            None => users.sharing.len() >= TESTS_AT_ONCE && !users.sharing.contains(&own),
        });
        users.waiting -= 1;
        users.sharing.push(own);
        Share {
            machine: self,
            thread: own,
        }
    }

    fn alone(&'static self) -> Result<Alone> {
        let own = thread::current().id();
        let users = lock(&self.users);
        ensure!(
            !users.sharing.contains(&own) && users.alone != Some(own),
            "a test that is to be alone says so once, before it takes its hosts"
        );
        drop(users);
        let mut users = self.wait_while(|users| {
            users.alone.is_some() || !users.sharing.is_empty() || users.waiting > 0
        });
        users.alone = Some(own);
        Ok(Alone(self))
    }

    fn wait_while(&self, mut blocked: impl FnMut(&mut Users) -> bool) -> MutexGuard<'_, Users> {
        let users = lock(&self.users);
        let users = self.changed.wait_while(users, |users| blocked(users));
        users.unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        let mut users = lock(&self.machine.users);
        let own = |thread: &ThreadId| *thread == self.thread;
        if let Some(index) = users.sharing.iter().position(own) {
            users.sharing.swap_remove(index);
        }
        drop(users);
        self.machine.changed.notify_all();
    }
}

impl Drop for Alone {
    fn drop(&mut self) {
        lock(&self.0.users).alone = None;
        self.0.changed.notify_all();
    }
}

/// A panic of a test cannot damage this data, so a poisoned lock is safe to use.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::{
        sync::mpsc::{self, Sender},
        thread::JoinHandle,
        time::Duration,
    };

    use super::*;

    const MOMENT: Duration = Duration::from_millis(50);
    const SOON: Duration = Duration::from_secs(20);

    /// Waits for a share in another thread, reports that it has one, and gives it back.
    fn share_later(machine: &'static Machine, report: &Sender<&'static str>) -> JoinHandle<()> {
        let report = report.clone();
        let thread = thread::spawn(move || {
            let _share = machine.share();
            report.send("share").unwrap();
        });
        while lock(&machine.users).waiting == 0 {
            thread::sleep(Duration::from_millis(1));
        }
        thread
    }

    #[test]
    fn some_tests_share_the_machine_and_the_next_waits() {
        static MACHINE: Machine = Machine::new();
        let (report, reports) = mpsc::channel();
        let share = || thread::spawn(|| MACHINE.share()).join().unwrap();
        let mut shares = Vec::from([(); TESTS_AT_ONCE].map(|()| share()));
        let next = share_later(&MACHINE, &report);
        assert!(reports.recv_timeout(MOMENT).is_err(), "it does not wait");
        shares.pop();
        assert_eq!(reports.recv_timeout(SOON), Ok("share"));
        next.join().unwrap();
    }

    #[test]
    fn a_test_has_the_machine_alone_after_all_others() {
        static MACHINE: Machine = Machine::new();
        let (report, reports) = mpsc::channel();
        let alone = MACHINE.alone().unwrap();
        assert!(MACHINE.alone().is_err(), "it would wait for itself");
        drop(MACHINE.share());
        let sender = report.clone();
        let lonely = thread::spawn(move || {
            let _alone = MACHINE.alone().unwrap();
            sender.send("alone").unwrap();
        });
        let other = share_later(&MACHINE, &report);
        drop(alone);
        let order = [(); 2].map(|()| reports.recv_timeout(SOON).unwrap());
        assert_eq!(order, ["share", "alone"]);
        lonely.join().unwrap();
        other.join().unwrap();
    }

    #[test]
    fn a_test_is_not_alone_while_another_has_hosts() {
        static MACHINE: Machine = Machine::new();
        let (report, reports) = mpsc::channel();
        let share = MACHINE.share();
        assert!(MACHINE.alone().is_err(), "it would wait for itself");
        let lonely = thread::spawn(move || {
            let _alone = MACHINE.alone().unwrap();
            report.send(()).unwrap();
        });
        assert!(reports.recv_timeout(MOMENT).is_err(), "it is not alone");
        drop(share);
        reports.recv_timeout(SOON).unwrap();
        lonely.join().unwrap();
    }
}
