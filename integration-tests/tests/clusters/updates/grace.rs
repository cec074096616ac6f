//! How long a task may take to end: its connections until the drain timeout, then the task itself
//! until the end of its grace period.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow, ensure};
use swarmlet_integration_tests::{
    Image, Output,
    measured::{at_most, noted, within},
    wait_until,
};

use crate::cluster::{Cluster, LATER, SOON, at};

/// What Docker gives a container to end where nobody says otherwise.
const DEFAULT_GRACE: Duration = Duration::from_secs(10);

/// A service of one task, and the request that it is told to stop in.
#[derive(Clone, Copy)]
struct Case {
    name: &'static str,
    port: u16,
    /// Drain timeout, grace period, and what whoami gives its requests after SIGTERM.
    limits: [&'static str; 3],
    /// How long the answer takes.
    answer: Duration,
}

/// What became of the request, and how long after the command the container was gone.
struct Stopped {
    answer: Output,
    gone: Duration,
}

impl Case {
    fn run(self, cluster: &Cluster) -> Result<Stopped> {
        let [drain, grace, finish] = self.limits;
        let publish = format!("{}:80", self.port);
        let create = [
            ["--name", self.name, "--publish", &publish],
            ["--drain-timeout", drain, "--stop-grace-period", grace],
        ];
        cluster.create(&[&create.concat()[..], &["whoami", "--finish-within", finish]].concat())?;
        thread::scope(|scope| {
            let asked = scope.spawn(|| self.ask(cluster));
            self.wait_for_the_request(cluster)?;
            let begin = Instant::now();
            let scale = format!("{}=0", self.name);
            cluster.swarmlet(&["service", "scale", "--detach", &scale])?;
            self.wait_for_the_end(cluster)?;
            let gone = begin.elapsed();
            let answer = asked.join().map_err(|_| anyhow!("the client panicked"))??;
            Ok(Stopped { answer, gone })
        })
    }

    /// Sends the request to the second host, wherever the task is.
    fn ask(self, cluster: &Cluster) -> Result<Output> {
        let (to, ms) = (at(&cluster.hosts[1], self.port), self.answer.as_millis());
        let url = format!("http://{to}/slow?ms={ms}");
        cluster.hosts.client().run("curl", &["-sS", &url])
    }

    fn wait_for_the_request(self, cluster: &Cluster) -> Result<()> {
        let port = format!("sport = :{}", self.port);
        wait_until(SOON, "the request", || {
            let words = ["-Htn", "state", "established", &port];
            let open = cluster.hosts[1].run("ss", &words)?.success()?;
            Ok((!open.is_empty()).then_some(()))
        })
    }

    fn wait_for_the_end(self, cluster: &Cluster) -> Result<()> {
        let filter = format!("label=swarmlet.service.name={}", self.name);
        wait_until(LATER, &format!("the end of {}", self.name), || {
            for host in cluster.hosts.iter() {
                let words = ["ps", "--quiet", "--filter", &filter];
                let left = host.docker(&words)?.success()?;
                ensure!(left.is_empty(), "{left}");
            }
            Ok(Some(()))
        })
    }
}

#[test]
fn the_drain_timeout_and_the_grace_period_are_apart_and_of_any_length() {
    let cluster = Cluster::start(1).unwrap();
    let long_grace = Case {
        name: "grace",
        port: 80,
        limits: ["1s", "30s", "29s"],
        answer: Duration::from_secs(13),
    };
    let long_drain = Case {
        name: "drain",
        port: 81,
        limits: ["30s", "1s", "0s"],
        answer: Duration::from_secs(5),
    };
    let neither = Case {
        name: "neither",
        port: 82,
        limits: ["1s", "1s", "9s"],
        answer: Duration::from_secs(25),
    };
    let cluster = &cluster;
    let [grace, drain, cut] = thread::scope(|scope| {
        [long_grace, long_drain, neither]
            .map(|case| scope.spawn(move || case.run(cluster)))
            .map(|case| case.join().unwrap().unwrap())
    });
    for (what, stopped) in [("grace", &grace), ("drain", &drain), ("neither", &cut)] {
        noted(
            &format!("a task with a slow request is gone ({what})"),
            &format!("{:.1?}", stopped.gone),
        );
    }
    // Longer than the drain timeout and Docker's ten seconds together, and still answered.
    assert_eq!(grace.answer.code, Some(0), "{:?}", grace.answer);
    assert!(grace.gone > DEFAULT_GRACE, "{:?}", grace.gone);
    // Answered although it took five times the grace period, and no longer waited for than that.
    assert_eq!(drain.answer.code, Some(0), "{:?}", drain.answer);
    within(
        "the end of a drained task",
        drain.gone,
        Duration::from_secs(25),
    );
    // Where both are over the task ends, and its client is told so.
    assert_ne!(cut.answer.code, Some(0), "{:?}", cut.answer);
    assert!(cut.gone < neither.answer, "{:?}", cut.gone);
}

/// Requests of 18 s are under way through every host when their service is scaled to nothing, and
/// the leader's daemon dies 3 s later. The next leader knows nothing of them but what the state and
/// the balancers tell, and one balancer has no daemon left that could.
#[test]
fn slow_requests_to_draining_tasks_survive_the_leader() {
    const EACH: usize = 2;
    let cluster = Cluster::start(3).unwrap();
    let create = ["--name", "slow", "--replicas", "6", "--publish", "80:80"];
    let limits = ["--drain-timeout", "40s", "--stop-grace-period", "1s"];
    let image = ["whoami", "--finish-within", "0s"];
    cluster
        .create(&[&create[..], &limits, &image].concat())
        .unwrap();
    cluster.all_answer(80).unwrap();
    let cut = thread::scope(|scope| {
        let hosts = cluster.hosts.iter().flat_map(|host| [host; EACH]);
        let requests: Vec<_> = hosts
            .map(|host| {
                let url = format!("http://{}/slow?ms=18000", at(host, 80));
                let client = cluster.hosts.client();
                scope.spawn(move || client.run("curl", &["-sS", &url]))
            })
            .collect();
        wait_until(SOON, "the requests", || {
            for host in cluster.hosts.iter() {
                let words = ["-Htn", "state", "established", "sport = :80"];
                let open = host.run("ss", &words)?.success()?.lines().count();
                ensure!(open == EACH, "{open} through {}", host.name());
            }
            Ok(Some(()))
        })
        .unwrap();
        let scale = ["service", "scale", "--detach", "slow=0"];
        cluster.swarmlet(&scale).unwrap();
        thread::sleep(Duration::from_secs(3));
        let leader = cluster.leader(&cluster.hosts[0]).unwrap();
        cluster.kill_daemon(&cluster.hosts[leader]).unwrap();
        let ends = requests.into_iter().map(|request| request.join().unwrap());
        ends.filter(|end| !matches!(end, Ok(end) if end.code == Some(0)))
            .inspect(|end| eprintln!("cut: {end:?}"))
            .count()
    });
    at_most("slow requests cut after the leader died", cut as u64, 0);
}

#[test]
fn a_task_that_ignores_its_stop_signal_gets_one_note_that_helps() -> Result<()> {
    let cluster = Cluster::with_image(&Image::nginx()?)?;
    cluster.make_swarm(1)?;
    let host = &cluster.hosts[0];
    let file = host.namespace().directory().join("compose.yaml");
    let notes = |args: &[&str]| {
        let output = host.swarmlet(args)?;
        let count = output.stderr.matches("add init: true").count();
        output.success().map(|_| count)
    };
    let deploy = |version: u32, init: bool| {
        let service = format!(
            "image: nginx, command: [busybox, sleep, '60{version}'], init: {init}, stop_grace_period: 3s, \
             deploy: {{replicas: 2, update_config: {{monitor: 1s, parallelism: 0}}}}"
        );
        std::fs::write(&file, format!("services: {{web: {{{service}}}}}"))?;
        notes(&[
            "stack",
            "deploy",
            "--no-resolve-image",
            "-c",
            &file.to_string_lossy(),
            "shop",
        ])
    };
    let (list, remove) = (
        ["service", "ps", "shop_web"],
        ["stack", "rm", "--yes", "shop"],
    );
    assert_eq!(
        [
            deploy(1, false)?,
            deploy(2, false)?,
            notes(&list)?,
            notes(&remove)?
        ],
        [0, 1, 1, 1]
    );

    assert_eq!(
        [deploy(1, true)?, deploy(2, true)?, notes(&list)?],
        [0, 0, 0]
    );
    // A clean end by SIGTERM shows that the advice works.
    let mut codes = String::new();
    for host in &cluster.hosts {
        codes += &host
            .docker(&["ps", "--all", "--format", "{{.Status}}"])?
            .success()?;
    }
    assert_eq!(codes.matches("Exited (143)").count(), 2, "{codes}");
    Ok(())
}
