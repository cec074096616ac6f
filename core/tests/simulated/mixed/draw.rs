//! Draws a scenario. Each one has only some of the features and faults: with all of them at once, the cluster would
//! never get far enough for the rare cases.

use swarmlet_core::random::Random;

type Incident = fn(&mut Draw);

/// What may happen besides deployments, and how often.
const INCIDENTS: [(usize, Incident); 19] = [
    (1, |it| it.say("retry")),
    (2, |it| it.say("stack-rollback")),
    (2, |it| it.say("rollback SERVICE")),
    (1, |it| it.say("promote web")),
    (1, |it| {
        it.say_one(&["update SERVICE force", "release ledger"])
    }),
    (1, |it| {
        it.say_one(&["scale web 1|2|4", "load 0|300", "rebalance web"])
    }),
    (3, |it| {
        it.say("one-off SERVICE exit=3s|exit=15s|exit=30s|crash=2s|its-program")
    }),
    (3, |it| it.say("backup data|data|files 1s|5s|15s|50s")),
    (1, |it| {
        it.say_one(&["backups-every 60s 2s|10s", "file db backup=data"])
    }),
    (3, |it| it.say("move data|data|files NODE 1s|5s|15s")),
    (3, |it| {
        it.say("restore|restore-dump|restore-dump data|data|files 1s|5s|15s")
    }),
    (2, Draw::repin),
    (2, Draw::reroute),
    (1, |it| it.say("scale cron 0|0|1")),
    (2, |it| it.for_a_while("drain", "active")),
    (2, |it| {
        it.for_a_while("lose|power-off", "return|return|return|destroy")
    }),
    (2, |it| {
        it.say_one(&["leader-change", "leader-change", "no-leader 3s|20s|70s"])
    }),
    (2, |it| it.say("next-decision cut|late 0|1|2|3")),
    (1, |it| {
        it.say("kill SERVICE");
        it.say("remove web-pre-start-1");
    }),
];

/// The faults of hosts and of the cluster, and what an operator does about them.
const HOST_INCIDENTS: [(usize, Incident); 12] = [
    (3, |it| it.for_a_while("power-off", "boot")),
    (2, Draw::reboot),
    (3, |it| it.for_a_while("stop-daemon", "start-daemon")),
    (2, |it| it.briefly("stop-daemon", "start-daemon")),
    (1, |it| {
        it.briefly("stop-engine", "start-engine|start-engine-live-restore")
    }),
    (2, |it| it.for_a_while("fill-disk", "free-disk")),
    (2, |it| it.for_a_while("cut-off", "mend")),
    (2, Draw::cut),
    (2, |it| {
        it.for_a_while("node-rm-force|node-rm-force|node-rm|rejoin", "rejoin")
    }),
    (2, Draw::recover),
    (1, |it| it.say("cluster-backup|cluster-restore")),
    (2, |it| {
        it.say_one(&[
            "update|update ledger|db force",
            "kill|remove ledger",
            "scale ledger 0|1",
        ])
    }),
];

/// What happens to a service with a primary.
const DATABASE_INCIDENTS: [Incident; 14] = [
    |draw| draw.deploy(30),
    |draw| draw.deploy(0),
    |draw| draw.say_one(&["update db force", "rollback db", "stack-rollback"]),
    |draw| draw.for_a_while("drain", "active"),
    |draw| draw.for_a_while("drain", "active"),
    |draw| draw.for_a_while("lose|power-off|stop-daemon|cut-off", "return"),
    |draw| draw.briefly("lose|power-off|stop-daemon", "return"),
    Draw::cut,
    Draw::destroy,
    |draw| draw.say_one(&["step-down", "kill db"]),
    |draw| draw.say("break 1|2|3"),
    |draw| draw.say("takeovers off|on"),
    |draw| draw.say("scale db 3|4"),
    |draw| {
        draw.say_one(&[
            "leader-change",
            "no-leader 3s|20s|70s",
            "next-decision cut 0|1|2",
        ])
    },
];

/// The commands of a careless operator. `play/operator.rs` explains them.
const CARELESS_COMMANDS: [&str; 20] = [
    "preview pr|pr|pr|shop|staging 5s|20s|60s own|own|fixed|external",
    "preview pr 5s|20s|never own|fixed",
    "stack-delete shop|staging|pr|pr",
    "deploy staging of-pr",
    "deploy shop",
    "deploy staging",
    "deploy staging own|own|own|external",
    "stack-rollback shop|staging|staging",
    "stack-rm shop|shop|staging|staging|pr",
    "scale shop_plain|uploads 0|0|1",
    "scale db 1|2|3|3",
    "scale web 1|2|3",
    "eject web 1|2",
    "backup data|files|db-1",
    "restore data|files|db-1|db-2",
    "volume-rm data|files|db-1|db-2",
    "volume-use data|files NODE",
    "copy-rm data|files NODE",
    "move data|files|pr NODE",
    "remove-lost",
];

const FLAWS: [&str; 4] = [
    "web:does=errors|web:does=silence|api:does=errors",
    "web:does=crash=1s|web:step=crash=1s|web:sidecar=crash=1s",
    "SERVICE:does=crash=0s|SERVICE:does=crash=1s|SERVICE:does=crash=8s",
    "SERVICE:does=missing|web:does=never-healthy|web:sidecar=missing",
];

struct Draw {
    random: Random,
    text: String,
    nodes: u64,
    managers: u64,
    services: Vec<&'static str>,
    version: u32,
    /// The ends of faults that last.
    repairs: Vec<String>,
}

pub(super) fn scenario(mut random: Random) -> String {
    let (seed, mut nodes) = (random.below(1_000_000), 2 + random.below(3));
    // In half of the scenarios, faults of hosts do not take the leader.
    let managers = [0, 0, 1, 3][random.below(4) as usize];
    nodes = nodes.max(managers + 2 * random.below(2));
    let mut draw = Draw::cluster(random, seed, nodes, managers);
    draw.files();
    draw.deploy(10);
    draw.say("run 3s|25s|35s|35s");
    let mut incidents: Vec<Incident> = vec![|it| it.deploy(50); 4];
    let (usual, of_hosts) = if managers == 0 { (55, 15) } else { (25, 60) };
    for (table, percent) in [(&INCIDENTS[..], usual), (&HOST_INCIDENTS[..], of_hosts)] {
        for &(weight, incident) in table {
            if draw.chance(percent) {
                incidents.extend(vec![incident; weight]);
            }
        }
    }
    draw.incidents(&incidents);
    if managers == 0 && draw.chance(40) {
        draw.add_crowd();
    }
    draw.text
}

/// A site whose database has a primary and standbys.
pub(super) fn database_scenario(mut random: Random) -> String {
    let (seed, managers) = (random.below(1_000_000), 3 * random.below(2));
    let mut draw = Draw::cluster(random, seed, 5, managers);
    draw.file(
        100,
        "db",
        "primary |max-per-node=1 deadline=100s |action=rollback ||parallelism=0",
    );
    draw.server(
        100,
        "web",
        "port=80:80 after=db:healthy|after=db:started |step=exit=2s",
    );
    draw.deploy(0);
    draw.say("run 40s");
    draw.incidents(&DATABASE_INCIDENTS);
    draw.text
}

/// An operator who repeats earlier commands, and follows the advice for a lost host at any later time.
pub(super) fn careless_scenario(mut random: Random, ignored: &str) -> String {
    let seed = random.below(1_000_000);
    let mut draw = Draw::cluster(random, seed, 4, 0);
    draw.say(&format!("careless ignoring={ignored}"));
    for line in [
        "yes deploy shop",
        "run 30s",
        "yes backup data",
        "yes backup files",
        "yes backup db-1",
    ] {
        draw.say(line);
    }
    for _ in 0..12 + draw.random.below(12) {
        if draw.chance(12) {
            let node = draw.node();
            draw.say(&format!("yes replace-host {node}"));
            draw.repairs.push(format!("yes node-rm {node}"));
            draw.repairs.extend(
                ["db-1", "db-2", "db-3", "data", "files"]
                    .map(|volume| format!("yes recover {volume}")),
            );
            draw.repairs
                .extend((1..=4).map(|number| format!("yes copy-rm data|files n{number}")));
        } else if draw.chance(8) {
            for line in [
                "yes scale web 2|3",
                "run 9s",
                "yes eject web 1|2",
                "yes scale web 1",
            ] {
                draw.say(line);
            }
        } else {
            let command = draw.pick(&CARELESS_COMMANDS);
            draw.say(&format!("yes {command}"));
            draw.repairs
                .extend(draw.text.lines().last().map(str::to_owned));
        }
        draw.say("run 1s|2s|4s|9s|20s");
        while !draw.repairs.is_empty() && draw.chance(55) {
            let late = draw.random.below(draw.repairs.len().min(12) as u64) as usize;
            let line = draw.repairs[draw.repairs.len() - 1 - late].clone();
            draw.say(&line);
        }
    }
    draw.text
}

/// An operator who scales, updates, copies and rolls back a database, with every order and strategy.
pub(super) fn careless_database_scenario(mut random: Random, ignored: &str) -> String {
    let seed = random.below(1_000_000);
    let mut draw = Draw::cluster(random, seed, 3, 0);
    let kind = draw.pick(&["volume", "volume", "nfs", "path"]);
    let store = format!("store={kind}|store={kind}|store={kind}-per-slot");
    let update = "|order=start-first|order=start-first|max=200|canary=50%|blue-green \
                  |rollback-order=start-first|rollback-max=200 |action=rollback monitor=2s deadline=20s";
    let version = "image=postgres:17|image=postgres:18|image=postgres:broken ||force |||step=exit=9s|step=crash=1s";
    let size = "||replicas=0|replicas=2|replicas=3|autoscale";
    let commands = [
        format!("yes put a pg {store} {version} {update} {size} |port=5432:5432"),
        format!("yes put a|b copy {store} {update} {size} |port=5432:5432"),
        "yes put c global store=nfs mode=global |on=n2".to_owned(),
        format!("yes edit pg|pg|copy {version} {update}"),
        format!("yes edit pg {version} store={kind}-per-slot replicas=2|replicas=3"),
        format!("yes edit pg store={kind} replicas=1"),
        "yes edit pg|pg|copy replicas=0|replicas=1|replicas=1|replicas=2|autoscale".to_owned(),
        "rollback pg|pg|copy".to_owned(),
        "yes stack-rollback|stack-rollback|stack-rm a|a|b".to_owned(),
        "kill|rebalance pg".to_owned(),
        "one-off pg its-program|exit=3s".to_owned(),
        "drain|active|active NODE".to_owned(),
        "cluster-backup|cluster-restore|leader-change".to_owned(),
        "load 0|300".to_owned(),
    ];
    draw.say(&format!("careless ignoring={ignored}"));
    draw.say(&format!(
        "yes put a pg store={kind} |order=start-first|max=200 |action=rollback monitor=2s"
    ));
    draw.say("run 9s");
    for _ in 0..12 + draw.random.below(12) {
        let command = draw.random.below(commands.len() as u64) as usize;
        draw.say(&commands[command]);
        draw.say("run 0s|1s|2s|4s|9s|14s");
    }
    draw.text
}

impl Draw {
    fn cluster(random: Random, seed: u64, nodes: u64, managers: u64) -> Self {
        let mut draw = Self {
            random,
            text: String::new(),
            nodes,
            managers,
            services: Vec::new(),
            version: 0,
            repairs: Vec::new(),
        };
        draw.say(&format!(
            "cluster {nodes} seed={seed} |stop-time=1s|stop-time=4s |network managers={managers}"
        ));
        draw
    }

    fn incidents(&mut self, incidents: &[Incident]) {
        for _ in 0..8 + self.random.below(16) {
            self.pick(incidents)(self);
            if self.chance(80) {
                self.say("run 1s|2s|3s|4s|6s|9s|14s|30s");
            }
            if !self.repairs.is_empty() && self.chance(35) {
                let repair = self.repairs.remove(0);
                self.say(&repair);
            }
        }
    }

    /// Removes at most one host in a scenario. The primary may fail while the new member copies the data.
    fn destroy(&mut self) {
        if !self.text.contains("destroy") {
            self.say("destroy NODE");
            self.say("run 1s|4s|7s");
            self.briefly("lose|power-off", "return");
        }
    }

    fn files(&mut self) {
        self.server(
            85,
            "db",
            "volume=data:/data |image=db|image=db |port=5432:5432 |backup=data |on=n1",
        );
        let percent = if self.managers == 0 { 30 } else { 90 };
        self.server(
            percent,
            "ledger",
            "shared=/mnt/ledger|shared=/mnt/ledger|shared=/srv/ledger |image=ledger |port=7000:7000 |||||on=n2|volume=data:/data",
        );
        self.file(35, "migrate", "mode=replicated-job restart=none does=exit=2s|does=exit=9s |after=db:healthy |volume=data:/data");
        let shape = self.pick(&[
            "replicas=2|replicas=3 canary=25%|canary=50%|blue-green bake=6s|bake=20s |||manual ||volume=files:/files",
            "replicas=1|replicas=2 canary=25%|blue-green bake=6s|bake=20s |||autoscale",
            "replicas=2|replicas=3|mode=global |order=start-first",
            "volume=files:/files |backup=files",
        ]);
        let parts = "|step=exit=1s|step=exit=9s |||step=exit=2s |sidecar=healthy";
        self.server(
            100,
            "web",
            &format!(
                "port=80:80|route=/ {shape} {parts} |after=db:healthy after=migrate:completed"
            ),
        );
        self.server(75, "worker", "|after=web:started|after=web:healthy |replicas=2 ||volume=files:/files |||sidecar=healthy |||step=exit=12s");
        self.server(
            30,
            "api",
            "port=81:80 replicas=2 canary=25%|blue-green bake=20s |volume=data:/data",
        );
        let runs = "does=exit=3s|does=exit=25s|does=exit=25s|does=exit=70s ||queue ||skip-missed |||time-limit=40s";
        self.file(
            65,
            "cron",
            &format!("every-minute {runs} |after=web:started |volume=data:/data"),
        );
    }

    fn server(&mut self, percent: u64, name: &'static str, options: &str) {
        let update =
            "|monitor=2s|monitor=2s deadline=20s|deadline=40s |action=rollback |||parallelism=0";
        self.file(percent, name, &format!("{options} {update}"));
    }

    fn file(&mut self, percent: u64, name: &'static str, options: &str) {
        if self.chance(percent) {
            self.services.push(name);
            self.say(&format!("file {name} {options}"));
        }
    }

    fn deploy(&mut self, flawed_percent: u64) {
        self.version += 1;
        let flaw = if self.chance(flawed_percent) {
            self.pick(&FLAWS)
        } else {
            ""
        };
        self.say(&format!(
            "deploy app:{} {flaw} |||rollback-on-failure",
            self.version
        ));
    }

    /// Lets the group grow early in the scenario, and gives it time to shrink later.
    fn add_crowd(&mut self) {
        let mut lines: Vec<String> = self.text.lines().map(|line| format!("{line}\n")).collect();
        let half = lines.len() as u64 / 2;
        let calm = format!("crowd 1\nrun {}s\n", self.random.below(80));
        lines.insert((half + self.random.below(half)) as usize, calm);
        lines.insert(
            1 + self.random.below(half) as usize,
            format!("crowd {}\n", self.nodes + 2),
        );
        self.text = lines.concat();
    }

    /// Ties the database to a node. Its data may follow.
    fn repin(&mut self) {
        let node = self.node();
        self.say(&format!("file db on={node}"));
        self.say(&format!("update db on={node}"));
        self.repairs.push(format!("move data {node} 2s"));
    }

    /// Gives the API a part of the site, or all of it, and may add or remove a guard.
    fn reroute(&mut self) {
        let (web, api) = self.pick(&[("/", "/api"), ("/old", "/")]);
        let guard = self.pick(&["", " allow=10.0.0.0/8"]);
        self.say(&format!("file web route={web}{guard}"));
        self.say(&format!("file api route={api}{guard}"));
        self.deploy(50);
    }

    fn for_a_while(&mut self, fault: &str, repair: &str) {
        let node = self.node();
        self.say(&format!("{fault} {node}"));
        self.repairs.push(format!("{repair} {node}"));
    }

    fn briefly(&mut self, fault: &str, repair: &str) {
        let node = self.node();
        self.say(&format!("{fault} {node}"));
        self.say("run 1s|5s|12s|20s");
        self.say(&format!("{repair} {node}"));
    }

    /// The host may find no leader when it boots.
    fn reboot(&mut self) {
        let node = self.node();
        self.say(&format!("power-off {node}"));
        self.say("run 1s|5s|12s|20s");
        self.say(&format!("boot {node}"));
        self.say("no-leader|run 3s|12s");
    }

    /// Some hosts cannot connect to one host, and perhaps it cannot connect to them.
    fn cut(&mut self) {
        let node = self.node();
        for other in (1..=self.nodes).map(|number| format!("n{number}")) {
            for (from, to) in [(&other, &node), (&node, &other)] {
                if from != to && self.chance(50) {
                    self.say(&format!("cut {from} {to}"));
                }
            }
        }
        self.repairs.push(format!("mend {node}"));
    }

    /// Loses the quorum or all managers, and continues as the manual says. The lost hosts return later.
    fn recover(&mut self) {
        self.say_one(&["move data NODE 1s", "cluster-backup"]);
        self.say("run 9s");
        let survivor = self.random.below(self.managers + 1);
        let lost = (1..=self.managers).filter(|number| *number != survivor);
        let lost: Vec<String> = lost.map(|number| format!("n{number}")).collect();
        for host in &lost {
            self.say(&format!("power-off|power-off|stop-daemon|lose {host}"));
        }
        self.say("run 3s|20s");
        match survivor {
            0 => self.say("restore-on-new-host"),
            _ => self.say(&format!("force-new-cluster n{survivor}")),
        }
        self.say("run 2s|12s");
        for host in &lost {
            if self.chance(70) {
                self.say(&format!("node-rm|node-rm-force {host}"));
            }
            self.repairs.push(format!("rejoin {host}"));
        }
        self.repairs.push("update db force".to_owned());
    }

    fn say_one(&mut self, patterns: &[&str]) {
        let pattern = self.pick(patterns);
        self.say(pattern);
    }

    /// Adds a line. Each word is a choice, `a|b`, which may be empty. `SERVICE` and `NODE` stand for any.
    fn say(&mut self, pattern: &str) {
        let mut words = Vec::new();
        for choices in pattern.split(' ') {
            let word = self.pick(&Vec::from_iter(choices.split('|')));
            let mut word = word.replace("NODE", &self.node());
            if word.contains("SERVICE") {
                word = word.replace("SERVICE", self.pick(&self.services.clone()));
            }
            words.extend((!word.is_empty()).then_some(word));
        }
        self.text += &(words.join(" ") + "\n");
    }

    fn node(&mut self) -> String {
        format!("n{}", 1 + self.random.below(self.nodes))
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.below(choices.len() as u64) as usize]
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.random.below(100) < percent
    }
}
