//! Plays the year 2027 on three managers. Leaders die in the middle of decisions, wall clocks jump, and all managers
//! are off for days. The expected runs come from arithmetic, without the cron library and its time zones.

use std::collections::BTreeMap;
use std::time::Duration;

use super::next_deadline;
use super::tests::job;
use crate::clock::Clock;
use crate::command::Command;
use crate::model::{JobOutcome, MissedFires, TaskState, Timestamp};
use crate::random::Random;
use crate::round::Heard;
use crate::testing::{World, observed};

/// 2027-01-01T00:00Z, a Friday. Other times of this file are minutes since then, unless their name has a unit.
const NEW_YEAR_MS: i64 = 1_798_761_600_000;
const MINUTE_MS: i64 = 60_000;
const DAY: i64 = 24 * 60;

/// The clock changes in Berlin: March 28 and October 31, at 01:00 UTC.
const SPRING: i64 = 86 * DAY + 60;
const AUTUMN: i64 = 303 * DAY + 60;

const ELECTION_MS: i64 = 5000;

/// An expression, its zone, its policy, and whether a minute is a due time.
type Job = (&'static str, &'static str, MissedFires, fn(i64) -> bool);

const JOBS: [Job; 5] = [
    ("30 2 * * *", "Europe/Berlin", MissedFires::One, is_nightly),
    ("30 2 * * *", "Europe/Berlin", MissedFires::Skip, is_nightly),
    ("*/30 2 * * 0", "Europe/Berlin", MissedFires::One, |at| {
        weekday(berlin(at)) == 0 && matches!(berlin(at) % DAY, 120 | 150)
    }),
    ("0 9 * * 1-5", "America/New_York", MissedFires::Skip, |at| {
        (1..=5).contains(&weekday(new_york(at))) && new_york(at) % DAY == 9 * 60
    }),
    ("0 0 1 * *", "UTC", MissedFires::One, |at| {
        let firsts = [31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334];
        at % DAY == 0 && firsts.contains(&(at / DAY))
    }),
];

fn berlin(at: i64) -> i64 {
    at + if (SPRING..AUTUMN).contains(&at) {
        120
    } else {
        60
    }
}

/// Summer lasts from March 14 to November 7.
fn new_york(at: i64) -> i64 {
    let summer = 72 * DAY + 7 * 60..310 * DAY + 6 * 60;
    at - if summer.contains(&at) { 240 } else { 300 }
}

fn weekday(local: i64) -> i64 {
    (local / DAY + 5) % 7
}

/// 02:30 does not exist in spring, and exists twice in autumn.
fn is_nightly(at: i64) -> bool {
    at == SPRING || (berlin(at) % DAY == 150 && at != AUTUMN + 30)
}

fn timestamp(since_new_year_ms: i64) -> Timestamp {
    Timestamp(u64::try_from(NEW_YEAR_MS + since_new_year_ms).unwrap())
}

type Entry = (Timestamp, JobOutcome);

struct Year {
    world: World,
    random: Random,
    /// The true time since New Year.
    real_ms: i64,
    /// The time of the last log entry.
    written: Timestamp,
    clocks: [Clock; 3],
    /// How far the wall clock of each manager is ahead.
    errors: [i64; 3],
    leader: usize,
    elections: usize,
    /// The periods of the cluster's time that no leader has seen.
    gaps: Vec<(Timestamp, Timestamp)>,
    /// All entries of all histories, by the job's name and their number.
    seen: BTreeMap<String, BTreeMap<u64, Entry>>,
}

impl Year {
    fn new(seed: u64) -> Self {
        let mut world = World::new(2);
        world.now = timestamp(0);
        for (number, (schedule, zone, policy, _)) in (1..).zip(JOBS) {
            let spec = job(schedule, |spec| {
                spec.name = format!("job{number}");
                spec.triggers.timezone = Some(zone.to_owned());
                spec.triggers.missed_fires = Some(policy);
            });
            world.create(number, spec);
        }
        Self {
            world,
            random: Random::new(seed),
            real_ms: 0,
            written: timestamp(0),
            clocks: Default::default(),
            errors: [0; 3],
            leader: 0,
            elections: 0,
            gaps: Vec::new(),
            seen: BTreeMap::new(),
        }
    }

    fn draw(&mut self, choices: usize) -> usize {
        usize::try_from(self.random.next_u128() % choices as u128).unwrap()
    }

    /// The leader reads its clock, and sends the time to the others.
    fn read_clock(&mut self) {
        let uptime = Duration::from_millis(u64::try_from(self.real_ms).unwrap());
        let wall = timestamp(self.real_ms + self.errors[self.leader] * MINUTE_MS);
        self.world.now = self.clocks[self.leader].now(self.written, wall, uptime);
        for clock in &mut self.clocks {
            clock.hear(self.world.now, uptime);
        }
    }

    /// The leader's decisions, and the reports of agents whose tasks complete at once.
    fn decide(&self) -> Vec<Command> {
        let (state, decisions) = (&self.world.state, self.world.round(Heard::default()));
        let mut commands: Vec<Command> = decisions.into_iter().map(Command::from).collect();
        let tasks = state.tasks().filter(|it| it.is_live() && it.node.is_some());
        let tasks = tasks.filter(|task| task.desired == TaskState::Running);
        commands.extend(tasks.map(|task| Command::ReportTask {
            id: task.id.clone(),
            by: task.node.clone(),
            status: Box::new(observed(task, TaskState::Complete)),
        }));
        commands
    }

    fn commit(&mut self, commands: Vec<Command>) {
        self.world.propose(commands);
        self.written = self.world.now;
        for service in self.world.state.services() {
            let seen = self.seen.entry(service.spec.name.clone()).or_default();
            for run in &service.runs.history {
                seen.insert(run.number, (run.due.unwrap(), run.outcome));
            }
        }
    }

    /// Decides until nothing is left. One proposal of ten is the leader's last: it is committed, lost, or overtaken.
    fn settle(&mut self) {
        let mut overtaken = Vec::new();
        for _ in 0..100 {
            self.read_clock();
            let mut commands = self.decide();
            commands.append(&mut overtaken);
            if commands.is_empty() {
                return;
            }
            let fate = self.draw(30);
            match fate {
                0 => {}
                1 => overtaken = commands,
                _ => self.commit(commands),
            }
            if fate <= 2 {
                self.leader = (self.leader + 1) % self.clocks.len();
                self.real_ms += ELECTION_MS;
                self.elections += 1;
            }
        }
        panic!("the deciders do not reach a stable state");
    }

    fn run_until(&mut self, end: i64) {
        self.settle();
        while self.real_ms < end * MINUTE_MS {
            let now = self.world.now;
            let wait = next_deadline(&self.world.state, now).unwrap().since(now);
            // The cluster's clock may run 5 % fast. A real leader looks at it every second.
            let wait_ms = (i64::try_from(wait.as_millis()).unwrap() * 9 / 10).max(20_000);
            self.real_ms = (self.real_ms + wait_ms).min(end * MINUTE_MS);
            self.settle();
        }
    }

    /// Makes a change after which the cluster's time is much later.
    fn gap(&mut self, change: impl FnOnce(&mut Self)) {
        let from = self.world.now;
        change(self);
        self.read_clock();
        assert!(self.world.now.since(from) > Duration::from_secs(3600));
        self.gaps.push((from, self.world.now));
    }

    fn switch_off(&mut self, minutes: i64) {
        self.gap(|year| {
            year.real_ms += minutes * MINUTE_MS;
            (year.clocks, year.errors) = Default::default();
        });
    }

    /// One run for each due time. All due times of a gap share one entry.
    fn expected(&self, policy: MissedFires, is_due: fn(i64) -> bool) -> Vec<Entry> {
        let all = (1..366 * 48)
            .map(|half_hour| half_hour * 30)
            .filter(|at| is_due(*at));
        let all = all.map(|at| timestamp(at * MINUTE_MS));
        let (mut entries, mut last_gap) = (Vec::new(), None);
        for due in all.take_while(|due| *due <= self.world.now) {
            let mut gaps = self.gaps.iter();
            let gap = gaps.position(|&(from, to)| from < due && due <= to);
            match (gap, policy) {
                (Some(_), _) if gap == last_gap => {}
                (Some(_), MissedFires::Skip) => entries.push((due, JobOutcome::Missed)),
                _ => entries.push((due, JobOutcome::Succeeded)),
            }
            last_gap = gap;
        }
        entries
    }
}

#[test]
fn slow_a_year_with_elections_and_clock_jumps_has_exactly_the_expected_runs() {
    let mut year = Year::new(33);
    for day in 0..365 {
        // Gaps end at a quarter past the hour, so that none of their due times is on time.
        year.run_until(day * DAY + 12 * 60 + 15);
        match day {
            40 => year.switch_off(3 * DAY),
            130 => year.switch_off(16 * 60),
            260 => year.switch_off(20 * DAY),
            // A wrong time server sets all clocks two days ahead, and is corrected on the next day.
            180 => year.gap(|year| year.errors = [2 * DAY; 3]),
            181 => year.errors = [0; 3],
            _ if day % 5 == 2 => {
                let (manager, error) = (year.draw(3), year.draw(5));
                year.errors[manager] = [-180, -10, 0, 10, 180][error];
            }
            _ => {}
        }
    }
    assert!(year.elections > 200, "{} elections", year.elections);
    for (number, (schedule, _, policy, is_due)) in (1..).zip(JOBS) {
        let seen = year.seen[&format!("job{number}")].values();
        let (seen, expected) = (Vec::from_iter(seen.copied()), year.expected(policy, is_due));
        assert!(expected.len() >= 11, "{schedule}: {expected:?}");
        assert_eq!(seen, expected, "{schedule}, {policy}");
    }
}
