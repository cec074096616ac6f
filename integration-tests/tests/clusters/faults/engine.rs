//! The engine is killed or hangs: its tasks are unknown, and not lost.

use std::{
    collections::BTreeSet,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Host, Signal, alone, wait_until};

use super::{
    alone::{all_from, named_service, names, two_services},
    probe::{load, nothing_restarted, watch, within},
};
use crate::cluster::{Cluster, LATER, SOON, TaskLine, script};

/// How long nothing may be rescheduled because of an engine that is away. This is twice the 7 s after which the tasks
/// of a lost node are replaced.
const PATIENCE: Duration = Duration::from_secs(15);

/// Tasks of both services with their nodes, those of the past included.
fn placed(cluster: &Cluster) -> Result<BTreeSet<(String, String)>> {
    let mut placed = BTreeSet::new();
    for service in ["a", "b"] {
        let tasks = cluster.tasks(&cluster.hosts[0], service)?;
        placed.extend(tasks.into_iter().map(|task| (task.id, task.node)));
    }
    Ok(placed)
}

fn engine_is(cluster: &Cluster, host: &str, silent: bool) -> Result<Option<()>> {
    let nodes = cluster.nodes(&cluster.hosts[0])?;
    let version = &nodes[host]["EngineVersion"];
    ensure!((version == "unknown") == silent, "{version}");
    Ok(Some(()))
}

#[test]
fn an_engine_that_hangs_or_is_killed_costs_no_task_elsewhere() {
    alone();
    let cluster = Cluster::start(1).unwrap();
    two_services(&cluster);
    for host in cluster.hosts.iter() {
        watch(&cluster, host, 12)
            .unwrap()
            .after(Instant::now())
            .unwrap();
    }
    let before = placed(&cluster).unwrap();
    let started = cluster.started().unwrap();
    let host = &cluster.hosts[1];

    // It hangs: containers go on, and so does everybody else.
    let (on_a, on_b) = (
        load(&cluster, 80, 1).unwrap(),
        load(&cluster, 81, 1).unwrap(),
    );
    let dockerd = host.engine().dockerd().unwrap();
    host.signal(dockerd, Signal::STOP).unwrap();
    let moment = Instant::now();
    wait_until(LATER, "an unknown runtime", || {
        engine_is(&cluster, host.name(), true)
    })
    .unwrap();
    within(
        "a hanging engine is shown",
        moment.elapsed(),
        Duration::from_secs(10),
    );
    let inspected = cluster
        .swarmlet(&["node", "inspect", "--pretty", host.name()])
        .unwrap();
    assert!(
        inspected.contains("unknown (Docker is unavailable)"),
        "{inspected}"
    );
    thread::sleep(PATIENCE.saturating_sub(moment.elapsed()));
    assert_eq!(placed(&cluster).unwrap(), before, "tasks were rescheduled");
    host.signal(dockerd, Signal::CONT).unwrap();
    let moment = Instant::now();
    wait_until(SOON, "a runtime that answers", || {
        engine_is(&cluster, host.name(), false)
    })
    .unwrap();
    within(
        "known again after a hang",
        moment.elapsed(),
        Duration::from_secs(5),
    );
    for (report, service) in [(on_a.stop().unwrap(), "a"), (on_b.stop().unwrap(), "b")] {
        all_from(&report, service);
        assert_eq!(report.failed(), 0, "{}", report.to_json());
    }
    nothing_restarted(&cluster, &started);

    // It is killed, and when it comes back it ends the containers that it finds.
    let (on_a, on_b) = (
        load(&cluster, 80, 1).unwrap(),
        load(&cluster, 81, 1).unwrap(),
    );
    host.signal(dockerd, Signal::KILL).unwrap();
    let moment = Instant::now();
    wait_until(LATER, "an unknown runtime", || {
        engine_is(&cluster, host.name(), true)
    })
    .unwrap();
    within(
        "a dead engine is shown",
        moment.elapsed(),
        Duration::from_secs(10),
    );
    thread::sleep(PATIENCE.saturating_sub(moment.elapsed()));
    assert_eq!(placed(&cluster).unwrap(), before, "tasks were rescheduled");
    host.restart_engine().unwrap();
    let moment = Instant::now();
    wait_until(SOON, "a runtime that answers, and all tasks", || {
        engine_is(&cluster, host.name(), false)?;
        let running: usize = cluster.containers()?.values().map(BTreeSet::len).sum();
        ensure!(running == 12, "{running} containers");
        Ok(Some(()))
    })
    .unwrap();
    within(
        "reconciled after the engine's return",
        moment.elapsed(),
        Duration::from_secs(5),
    );
    for host in cluster.hosts.iter() {
        watch(&cluster, host, 12).unwrap().after(moment).unwrap();
    }
    for (report, service) in [(on_a.stop().unwrap(), "a"), (on_b.stop().unwrap(), "b")] {
        all_from(&report, service);
        eprintln!(
            "{service}: {} requests, failed {:?}",
            report.answered(),
            report.errors
        );
    }
}

/// The containers exit with 0 on SIGTERM, which must not count as the end of their tasks.
#[test]
fn an_engine_that_restarts_starts_its_tasks_again() {
    alone();
    let cluster = Cluster::start(1).unwrap();
    let on_failure = ["--restart-condition", "on-failure"];
    named_service(&cluster, "a", &on_failure);
    let job = "service create --detach --name b --mode replicated-job --replicas 3 whoami";
    let words: Vec<&str> = job.split(' ').collect();
    cluster.swarmlet(&words).unwrap();
    let all_run = || -> Result<Option<()>> {
        let running: usize = cluster.containers()?.values().map(BTreeSet::len).sum();
        ensure!(running == 9, "{running} containers");
        for service in ["a", "b"] {
            let tasks = cluster.tasks(&cluster.hosts[0], service)?;
            ensure!(tasks.iter().all(|task| task.is("Running")), "{tasks:?}");
        }
        Ok(Some(()))
    };
    wait_until(SOON, "nine tasks", all_run).unwrap();
    let before = placed(&cluster).unwrap();
    let started = cluster.started().unwrap();

    let host = &cluster.hosts[1];
    host.stop_engine().unwrap();
    host.restart_engine().unwrap();
    let moment = Instant::now();
    wait_until(SOON, "nine tasks again", all_run).unwrap();
    within(
        "all tasks of an engine that was restarted",
        moment.elapsed(),
        Duration::from_secs(5),
    );
    assert_eq!(placed(&cluster).unwrap(), before, "tasks were replaced");
    let again = cluster.started().unwrap();
    let kept = started.keys().filter(|id| again.contains_key(*id)).count();
    assert_eq!(kept, 6, "the containers of the other hosts went on");
    for host in cluster.hosts.iter() {
        cluster.answers(host, 80, &names("a")).unwrap();
    }

    // The whole machine restarts. It stops the daemon before the engine, so no agent sees the
    // containers exit.
    host.signal(host.supervisor().unwrap(), Signal::TERM)
        .unwrap();
    wait_until(SOON, "the end of the daemon", || {
        Ok(host.daemon().is_err().then_some(()))
    })
    .unwrap();
    host.stop_engine().unwrap();
    host.signal(host.balancer().unwrap(), Signal::KILL).unwrap();
    let moment = Instant::now();
    cluster.start_daemon(host).unwrap();
    host.restart_engine().unwrap();
    wait_until(LATER, "full strength after an orderly restart", || {
        for (service, count) in [("a", 6), ("b", 3)] {
            let tasks = cluster.tasks(&cluster.hosts[0], service)?;
            let running = tasks.iter().filter(|task| task.is("Running")).count();
            ensure!(running == count, "{tasks:?}");
        }
        let running: usize = cluster.containers()?.values().map(BTreeSet::len).sum();
        ensure!(running == 9, "{running} containers");
        Ok(Some(()))
    })
    .unwrap();
    within(
        "all tasks of a machine that was restarted in an orderly way",
        moment.elapsed(),
        Duration::from_secs(15),
    );
    for service in ["a", "b"] {
        let tasks = cluster.tasks(&cluster.hosts[0], service).unwrap();
        let has_ended = |task: &&TaskLine| task.is("Failed") || task.is("Complete");
        let ended: Vec<_> = tasks.iter().filter(has_ended).collect();
        assert!(ended.is_empty(), "a restart is no result: {ended:?}");
    }
    for host in cluster.hosts.iter() {
        cluster.answers(host, 80, &names("a")).unwrap();
    }
}

/// Changes `live-restore` of an engine that runs.
fn reload(host: &Host, live_restore: bool) -> Result<()> {
    host.engine().set("live-restore", live_restore)?;
    host.signal(host.engine().dockerd()?, Signal::HUP)?;
    wait_until(SOON, "the reload of the engine", || {
        let shown = host.docker(&["info", "--format", "{{.LiveRestoreEnabled}}"])?;
        Ok((shown.success()?.trim() == live_restore.to_string()).then_some(()))
    })
}

/// Waits until the only task of the job runs in another container than `former`, and returns that container.
fn job_runs(cluster: &Cluster, former: &str) -> Result<String> {
    let host = &cluster.hosts[0];
    wait_until(LATER, "a new container of the job", || {
        let tasks = cluster.tasks(host, "job")?;
        ensure!(tasks.len() == 1 && tasks[0].is("Running"), "{tasks:?}");
        let running = host.docker(&["ps", "--quiet"])?.success()?;
        let running = running.trim();
        Ok((!running.is_empty() && running != former).then(|| running.to_owned()))
    })
}

/// Lets a container exit with 0 while its engine is down.
fn end_without_engine(host: &Host, container: &str) -> Result<()> {
    let pid = host.docker(&["inspect", "--format", "{{.State.Pid}}", container])?;
    let pid = pid.success()?.trim().to_owned();
    host.stop_engine()?;
    script(host, &format!("kill -TERM {pid}"))?;
    wait_until(SOON, "the end of the container", || {
        Ok((!Path::new("/proc").join(&pid).exists()).then_some(()))
    })
}

#[test]
fn live_restore_completes_only_a_job_that_no_shutdown_has_stopped() {
    let cluster = Cluster::of(1).unwrap();
    cluster.make_swarm(1).unwrap();
    let host = &cluster.hosts[0];
    let job = "service create --detach --name job --mode replicated-job whoami";
    let words: Vec<&str> = job.split(' ').collect();
    cluster.swarmlet(&words).unwrap();
    let mut container = job_runs(&cluster, "").unwrap();

    // The setting after a reload, and at the next start. It is off at first.
    for (reloaded, next) in [(None, true), (Some(false), true), (None, false)] {
        if let Some(live_restore) = reloaded {
            reload(host, live_restore).unwrap();
        }
        host.stop_engine().unwrap();
        host.engine().set("live-restore", next).unwrap();
        host.restart_engine().unwrap();
        container = job_runs(&cluster, &container).unwrap();
    }

    // A host that shuts down stops the daemon and the engine, and then signals the remaining processes.
    reload(host, true).unwrap();
    cluster.kill_daemon(host).unwrap();
    end_without_engine(host, &container).unwrap();
    host.restart_engine().unwrap();
    cluster.start_daemon(host).unwrap();
    container = job_runs(&cluster, &container).unwrap();

    // The daemon sees that this engine stops no container, although it has started without the setting.
    reload(host, false).unwrap();
    host.stop_engine().unwrap();
    host.restart_engine().unwrap();
    container = job_runs(&cluster, &container).unwrap();
    reload(host, true).unwrap();
    end_without_engine(host, &container).unwrap();
    host.restart_engine().unwrap();
    cluster.wait_for_task("job", "Complete", "").unwrap();
    let tasks = cluster.tasks(host, "job").unwrap();
    assert_eq!((tasks.len(), &*tasks[0].error), (1, "started 6 times"));
}

#[test]
fn an_engine_that_crashes_during_a_start_does_not_pause_the_update() -> Result<()> {
    let cluster = Cluster::of(1)?;
    cluster.make_swarm(1)?;
    let host = &cluster.hosts[0];
    script(
        host,
        "s service create --name ng --no-resolve-image --update-monitor 1s -p 80:80 whoami",
    )?;
    for delay_ms in [0, 100, 250, 500] {
        let newest = || host.docker(&["ps", "--quiet", "--latest"])?.success();
        let (old, dockerd) = (newest()?, host.engine().dockerd()?);
        cluster.swarmlet(&["service", "update", "--detach", "--force", "ng"])?;
        wait_until(LATER, "a new container", || {
            Ok((newest()? != old).then_some(()))
        })?;
        thread::sleep(Duration::from_millis(delay_ms));
        host.signal(dockerd, Signal::KILL)?;
        wait_until(LATER, "the loss of the engine", || {
            engine_is(&cluster, host.name(), true)
        })?;
        host.restart_engine()?;
        let state = wait_until(LATER, "the end of the update", || {
            let state = script(
                host,
                "s service inspect --format '{{.UpdateStatus.State}}' ng",
            )?;
            Ok((state.trim() != "updating").then_some(state))
        })?;
        ensure!(
            state.trim() == "completed",
            "{:?}",
            cluster.tasks(host, "ng")?
        );
    }
    Ok(())
}
