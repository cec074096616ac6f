//! A laptop with an engine deploys `build: .` over SSH, without a registry. The images then outlive the laptop.

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{
    Host, Image, Laptop, Output, Signal,
    measured::{at_most, noted},
    wait_until,
};

use crate::cluster::{Cluster, LATER, script};

const BASE_BYTES: u64 = 30_000_000;

const COMPOSE: &str = "
services:
  api:
    build: {context: ., args: {GREETING: hello}}
    stop_signal: SIGKILL
    deploy: {replicas: 3, update_config: {parallelism: 0}}
    ports: ['80:80']
";

const DOCKERFILE: &str = r#"FROM base
ARG GREETING
COPY . /www/
RUN ["/busybox", "sh", "-c", "echo $GREETING >/www/greeting"]
CMD ["/busybox", "httpd", "-f", "-h", "/www"]
"#;

/// Loads an image for another processor. Docker 20.10 ignores the architecture in `import --platform`.
const FOREIGN: &str = r#"
    mkdir ~/foreign; cd ~/foreign
    tar -C /bin -chf layer.tar busybox
    printf '{"os":"linux","architecture":"s390x","rootfs":{"type":"layers","diff_ids":["sha256:%.64s"]}}' \
        "$(sha256sum <layer.tar)" >config.json
    echo '[{"Config":"config.json","RepoTags":["foreign:latest"],"Layers":["layer.tar"]}]' >manifest.json
    tar -c * | docker load
"#;

struct Story<'a> {
    cluster: &'a Cluster,
    laptop: Laptop<'a>,
}

impl Story<'_> {
    /// Types a line on the laptop, and prints everything.
    fn run(&self, line: &str) -> Result<Output> {
        let output = self.laptop.run(line)?;
        let Output {
            stdout,
            stderr,
            took,
            ..
        } = &output;
        eprintln!("laptop$ {line}   # {took:.1?}\n{stderr}{stdout}");
        Ok(output)
    }

    /// The line must succeed, and print each of these texts.
    fn says(&self, line: &str, expected: &[&str]) -> Result<()> {
        let said = self.run(line)?.success()?;
        let missing = expected.iter().find(|text| !said.contains(**text));
        ensure!(missing.is_none(), "`{line}` does not print {missing:?}");
        Ok(())
    }

    /// The line must fail with this text, and replace no container.
    fn fails(&self, line: &str, expected: &str) -> Result<()> {
        let before = self.cluster.started()?;
        let output = self.run(line)?;
        ensure!(
            output.code == Some(1),
            "`{line}` ends with {:?}",
            output.code
        );
        ensure!(
            output.stderr.contains(expected),
            "`{line}` does not say {expected:?}"
        );
        ensure!(
            self.cluster.started()? == before,
            "`{line}` has replaced a container"
        );
        Ok(())
    }

    fn get(&self, host: &Host, file: &str) -> Result<String> {
        let url = format!("http://{}/{file}", host.address());
        let words = [
            "--fail",
            "--silent",
            "--max-time",
            "5",
            "--noproxy",
            "*",
            &url,
        ];
        self.cluster.hosts.client().run("curl", &words)?.success()
    }

    /// Every task answers with this version.
    fn serves(&self, host: &Host, version: &str) -> Result<()> {
        wait_until(LATER, &format!("version {version:?}"), || {
            for _ in 0..6 {
                let found = self.get(host, "version")?;
                ensure!(found == version, "{found:?}");
            }
            Ok(Some(()))
        })
    }

    fn a_failed_build_shows_its_end(&self, deploy: &str) -> Result<()> {
        let broken = r#"RUN ["/busybox", "sh", "-c", "echo tests $((6 * 7)) failed; exit 3"]"#;
        self.laptop
            .write("Dockerfile", &format!("{DOCKERFILE}{broken}\n"))?;
        let failed = self.fails(&format!("{deploy} --quiet"), "tests 42 failed");
        self.laptop.write("Dockerfile", DOCKERFILE)?;
        failed
    }

    fn first_deployment(&self) -> Result<()> {
        let laptop = &self.laptop;
        laptop.done("tar -C /bin -ch busybox | docker import - busybox")?;
        laptop.pad("busybox", "base", BASE_BYTES)?;
        for (name, text) in [
            ("compose.yaml", COMPOSE),
            ("Dockerfile", DOCKERFILE),
            (".dockerignore", "private\nDockerfile\ncompose.yaml\n"),
            ("private", "a password"),
            ("version", "one"),
        ] {
            laptop.write(name, text)?;
        }
        let without_engine = "DOCKER_HOST=unix:///nowhere swarmlet stack";
        self.says(&format!("{without_engine} config"), &["shop_api"])?;
        self.fails(
            &format!("{without_engine} deploy --dry-run"),
            "would be built",
        )?;
        self.fails(&format!("{without_engine} deploy"), "--build-on")?;
        self.says(
            "swarmlet stack deploy",
            &["sent 4 of 4 layers", "shop_api  created"],
        )?;
        ensure!(self.get(&self.cluster.hosts[1], "greeting")? == "hello\n");
        self.serves(&self.cluster.hosts[1], "one")
    }

    fn changes(&self) -> Result<()> {
        let started = self.cluster.started()?;
        self.says("swarmlet stack deploy", &["shop_api  unchanged"])?;
        self.fails("swarmlet stack deploy --dry-run", "would be built")?;
        ensure!(
            self.cluster.started()? == started,
            "an unchanged build has replaced a task"
        );

        self.laptop.write("version", "two")?;
        let before = self.laptop.sent()?;
        self.says("swarmlet stack deploy", &["shop_api  updated"])?;
        let sent = self.laptop.sent()? - before;
        at_most("bytes from the laptop for a changed line", sent, 1_000_000);
        self.serves(&self.cluster.hosts[2], "two")?;

        self.a_failed_build_shows_its_end("swarmlet stack deploy")?;
        self.says("swarmlet stack rollback", &["shop_api"])?;
        self.serves(&self.cluster.hosts[0], "one")
    }

    fn an_interrupted_push_continues(&self) -> Result<()> {
        let laptop = &self.laptop;
        laptop.pad("base", "large:1", BASE_BYTES)?;
        laptop.done(&format!("echo {} >~/stall", BASE_BYTES * 2 / 3))?;
        let before = laptop.sent()?;
        let push = laptop.start("swarmlet image push large:1")?;
        let stalled = wait_until(LATER, "two thirds of a layer", || {
            Ok((laptop.sent()? - before >= BASE_BYTES * 2 / 3).then_some(()))
        });
        self.cluster.hosts[3].signal(push, Signal::KILL)?;
        laptop.done("rm ~/stall")?;
        stalled?;
        let listed = self.run("swarmlet image ls")?.success()?;
        ensure!(!listed.contains("large"), "an incomplete image is listed");
        let before = laptop.sent()?;
        self.says(
            "swarmlet image push large:1",
            &["large:1", "sent 1 of 3 layers"],
        )?;
        let sent = laptop.sent()? - before;
        at_most("bytes of a push that continues", sent, BASE_BYTES * 2 / 3);
        Ok(())
    }

    fn images_by_hand(&self) -> Result<()> {
        let create =
            "swarmlet service create --name nap --stop-signal KILL large:1 /busybox sleep 999";
        self.says(create, &[])?;
        self.says("swarmlet image ls", &["large:1", "shop_api", "nap"])?;
        self.fails("swarmlet image rm large:1", "nap")?;
        self.fails("swarmlet image push absent:1", "has no such image")?;
        self.laptop.done(FOREIGN)?;
        self.fails("swarmlet image push foreign", "linux/s390x")?;
        self.says("swarmlet service rm nap", &[])?;
        wait_until(LATER, "the removal of an unused image", || {
            self.laptop.done("swarmlet image rm large:1").map(Some)
        })?;
        self.says(
            "swarmlet image push busybox && swarmlet image prune",
            &["sent 0 of 1 layer"],
        )?;
        let listed = self.run("swarmlet image ls")?.success()?;
        ensure!(
            !listed.contains("large") && listed.contains("shop_api"),
            "{listed}"
        );
        Ok(())
    }

    fn a_node_builds(&self) -> Result<()> {
        let host = &self.cluster.hosts[1];
        let copy = format!("docker save base | ssh root@{} docker load", host.address());
        self.laptop.done(&copy)?;
        self.laptop.write("version", "three")?;
        let deploy = "DOCKER_HOST=unix:///nowhere swarmlet stack deploy --build-on";
        self.fails(&format!("{deploy} host9"), "host9")?;
        self.a_failed_build_shows_its_end(&format!("{deploy} host2"))?;
        self.says(&format!("{deploy} host2"), &["shop_api  updated"])?;
        self.serves(host, "three")?;
        for file in ["private", ".dockerfile.swarmlet"] {
            ensure!(self.get(host, file).is_err(), "the image has {file}");
        }
        self.says(&format!("{deploy} host2"), &["shop_api  unchanged"])
    }

    /// The laptop's host, with an empty engine, becomes the new node.
    fn the_image_outlives_its_sources(&self) -> Result<()> {
        let hosts = &self.cluster.hosts;
        self.laptop.write("version", "four")?;
        self.says(
            "swarmlet stack deploy && swarmlet service scale shop_api=0",
            &[],
        )?;
        wait_until(LATER, "engines without images", || {
            for host in hosts.iter() {
                host.docker(&["system", "prune", "--all", "--force"])?
                    .success()?;
                let left = host.docker(&["images", "--quiet"])?.success()?;
                ensure!(left.is_empty(), "{} has {left}", host.name());
            }
            Ok(Some(()))
        })?;
        self.cluster.join(&hosts[3], "worker")?;
        hosts[0].pull_the_plug()?;
        let update = "service update --replicas 1 --constraint-add node.hostname==host4 shop_api";
        let updated = wait_until(LATER, "a task on the new host", || {
            let output = hosts[1].swarmlet(&Vec::from_iter(update.split(' ')))?;
            let took = output.took;
            output.success().map(|_| Some(took))
        })?;
        noted(
            "a new host starts a stored image without a holder",
            &format!("{updated:.1?}"),
        );
        self.serves(&hosts[3], "four")?;
        let back = hosts[1].swarmlet(&["stack", "rollback", "--to", "1", "shop"])?;
        back.success()?;
        self.serves(&hosts[3], "one")
    }
}

#[test]
fn an_application_goes_from_source_to_running_without_a_registry() {
    let cluster = Cluster::of(4).unwrap();
    let hosts = &cluster.hosts;
    let address = hosts[0].address().to_string();
    cluster
        .swarmlet(&["init", "--advertise-addr", &address])
        .unwrap();
    for number in [1, 2] {
        cluster.join(&hosts[number], "manager").unwrap();
    }
    let story = Story {
        cluster: &cluster,
        laptop: Laptop::new(&hosts[3], &[&hosts[0], &hosts[1]]).unwrap(),
    };
    story.first_deployment().unwrap();
    let steps = [
        Story::changes,
        Story::an_interrupted_push_continues,
        Story::images_by_hand,
        Story::a_node_builds,
        Story::the_image_outlives_its_sources,
    ];
    let failures = steps.iter().filter_map(|step| step(&story).err());
    let failures: Vec<String> = failures.map(|error| format!("{error:#}")).collect();
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn a_service_with_build_and_image_runs_its_own_code_without_its_secrets() -> Result<()> {
    let cluster = Cluster::of(1)?;
    let (host, registry) = (&cluster.hosts[0], cluster.hosts.registry(5000)?);
    let name = registry.reference("shop:prod");
    let file = format!(
        "services: {{api: {{build: ., image: '{name}', secrets: [key], stop_signal: SIGKILL, deploy: {{update_config: {{monitor: 100ms}}}}}}}}
secrets: {{key: {{file: ./keys/link}}}}"
    );
    script(
        host,
        &format!(
            "s init --advertise-addr eth0; tar -C /bin -ch busybox | docker import - base
             mkdir -p app/keys; cd app; echo planted >'keys/[a].txt'; ln -s '[a].txt' keys/link; echo '!keys/*' >.dockerignore
             echo \"{file}\" >compose.yaml; cat >Dockerfile <<'END'\n{DOCKERFILE}END"
        ),
    )?;
    let deploy = |version: &str, flags: &str| {
        script(
            host,
            &format!("cd app; echo {version} >version; s stack deploy {flags}"),
        )
    };
    let runs = || {
        script(
            host,
            "s exec prod_api /busybox sh -c '/busybox cat /www/version; ! /busybox grep -r planted /www 2>&-'",
        )
    };
    for (version, flags) in [("one", "prod"), ("two", "prod --build-on host1")] {
        let said = deploy(version, flags)?;
        assert!(
            said.contains("keys/[a].txt is a secret of the stack"),
            "{said}"
        );
        assert_eq!(runs()?.trim(), version);
    }
    deploy("three", "staging --build")?;
    deploy("three", "prod --no-build")?;
    assert_eq!(runs()?.trim(), "two");
    let refused = format!("{:#}", deploy("three", "other --no-build").unwrap_err());
    assert!(refused.contains("was built by stack staging"), "{refused}");

    let digest = registry.push("shop:prod", &Image::whoami()?, 1)?;
    let said = deploy("four", "prod")?;
    assert!(
        said.contains("is not built, because a registry has it"),
        "{said}"
    );
    script(host, &format!("s service inspect prod_api | grep {digest}")).map(drop)
}
