//! `swarmlet cp` through another host has the results of `docker cp` on the task's own host.

use std::{fs, time::Duration};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Host, Image, sibling_binary, swarmlet_binary, wait_until};

use crate::cluster::{Cluster, check_refused};

/// The same files for both programs, and directories for the copies.
const SAMPLE: &str = r#"
    mkdir -p src/sub/empty old; echo text > src/file; head -c 3000000 /dev/urandom > src/sub/large
    echo long > "src/sub/$(printf 'n%.0s' $(seq 150))"; ln src/file src/hard; ln -s file src/link; ln -s sub src/to-sub
    chmod 640 src/file; chmod 750 src/sub; echo old > old/file; echo other > old/other; echo old > replaced
    tar -cf sub.tar -C src sub"#;

/// `$C` is the service or its container. The lines with `!` must fail.
const COPIES: &str = "src $C:/t
    src $C:/t
    src/. $C:/t/sub/empty
    src/sub/ $C:/renamed/
    src/file $C:t/new
    replaced $C:/t/new
    src/file $C:/t/to-sub
    src/link $C:/renamed
    -L src/link $C:/renamed/followed
    - $C:/renamed <sub.tar
    ! src $C:/t/file
    ! src/file $C:/missing/
    ! src/file $C:/missing/file
    ! missing $C:/t
    ! - $C:/t/file <sub.tar
    $C:/t t
    $C:/renamed/ old
    $C:/t/. old
    $C:/t/sub/. content
    $C:/t/file replaced
    $C:t/file new
    $C:/t/link link
    -L $C:/t/link followed
    -L $C:/t/to-sub old/renamed
    $C:/t/to-sub/ through-link
    $C:/t/sub - >out.tar; mkdir out; tar -xf out.tar -C out; rm out.tar
    ! $C:/t replaced
    ! $C:/t/file missing/
    ! $C:/t/file missing/file
    ! $C:/t/file/x .
    ! $C:/missing .";

const DESCRIBE: &str =
    "find . -mindepth 1 -printf '%p %y %m %n %l\\n' | sort; find . -type f | sort | xargs cksum";

fn shell(host: &Host, script: &str) -> Result<String> {
    host.run("sh", &["-ec", script])?.success()
}

/// Runs [`COPIES`] in a directory, and describes the files in it.
fn copy_all(host: &Host, program: &str, target: &str, directory: &str) -> Result<String> {
    for line in COPIES.lines().map(str::trim) {
        let words = line.trim_start_matches("! ");
        let script = format!("cd {directory}; C={target}; {program} cp {words}");
        let output = host.run("sh", &["-ec", &script])?;
        eprintln!("{program} cp {line}: {}", output.stderr.trim());
        ensure!(output.code == Some((words != line).into()), "{output:?}");
    }
    shell(host, &format!("cd {directory}; {DESCRIBE}"))
}

#[test]
fn files_are_copied_as_docker_does() {
    let cluster = Cluster::without_swarm().unwrap();
    let (manager, worker) = (&cluster.hosts[0], &cluster.hosts[1]);
    // The image has neither a shell nor tar.
    let image = Image::new("peer", &sibling_binary("network-peer").unwrap(), &[]);
    worker.import(&image).unwrap();
    cluster.make_swarm(1).unwrap();
    let create = |rest: &str| {
        let line = format!("--constraint node.hostname=={} {rest}", worker.name());
        cluster.create(&Vec::from_iter(line.split(' '))).unwrap();
    };
    create("--name peer peer serve 80");
    let container = shell(worker, "docker create peer serve 80").unwrap();

    let top = manager.log("cp");
    fs::create_dir(&top).unwrap();
    let (top, swarmlet) = (
        top.display(),
        swarmlet_binary().unwrap().display().to_string(),
    );
    shell(
        manager,
        &format!("cd {top}; mkdir ours; (cd ours; {SAMPLE}); cp -a ours theirs"),
    )
    .unwrap();
    let theirs = copy_all(worker, "docker", container.trim(), &format!("{top}/theirs")).unwrap();
    let ours = copy_all(manager, &swarmlet, "peer", &format!("{top}/ours")).unwrap();
    assert!(ours == theirs, "swarmlet:\n{ours}\ndocker:\n{theirs}");
    shell(worker, &format!("docker rm {container}")).unwrap();

    // The shell ends the download as soon as a part of the file has arrived.
    let interrupt = format!(
        "cd {top}; truncate -s 300M big; {swarmlet} cp big peer:/; echo old > big
         {swarmlet} cp peer:/big big & copy=$!
         for _ in $(seq 2000); do find .swarmlet-cp-* -type f -size +0 2>/dev/null | grep -q . && break; sleep 0.01; done
         kill $copy; wait $copy || echo failed; head -c 9 big; ls -A"
    );
    assert_eq!(
        shell(manager, &interrupt).unwrap().trim(),
        "failed\nold\nbig\nours\ntheirs"
    );

    create("--name job --mode replicated-job peer exit 0");
    wait_until(Duration::from_secs(30), "the end of the job", || {
        Ok(cluster
            .swarmlet(&["service", "ps", "job"])?
            .contains("Complete")
            .then_some(()))
    })
    .unwrap();
    let result = format!("cd {top}; {swarmlet} cp job:/network-peer . 2>&1; test -x network-peer");
    let said = shell(manager, &result).unwrap();
    assert!(
        said.starts_with("Copied /network-peer from task job."),
        "{said}"
    );
    let unknown = manager.swarmlet(&["cp", "nosuch:/x", "-"]).unwrap();
    check_refused(&unknown, 1, "no such task or service: nosuch");
    shell(manager, &format!("rm -r {top}")).unwrap();
}
