//! The program on a host whose `/etc/nsswitch.conf` names modules.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::{fs, thread};

use swarmlet_test_support::isolated::{isolated, run};

use crate::cluster::{Cluster, Output};

#[test]
fn as_root_users_and_host_names_need_no_module_of_the_host() {
    isolated(|| {
        let etc = tempfile::tempdir().unwrap();
        for (name, content) in [
            (
                "nsswitch.conf",
                "passwd: compat\ngroup: compat\nhosts: hesiod\n",
            ),
            ("hosts", "127.0.0.1 engine.test\n"),
        ] {
            let file = etc.path().join(name);
            fs::write(&file, content).unwrap();
            run(&format!("mount --bind {} /etc/{name}", file.display()));
        }
        let engine = TcpListener::bind("127.0.0.1:0").unwrap();
        let host = format!("tcp://engine.test:{}", engine.local_addr().unwrap().port());
        thread::spawn(move || {
            for stream in engine.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                lines.take_while(|line| !line.is_empty()).for_each(drop);
                let answer = b"HTTP/1.1 500 Error\r\nContent-Length: 11\r\n\r\nmock engine";
                (&stream).write_all(answer).unwrap();
            }
        });

        let cluster = Cluster::new(1);
        let program = env!("CARGO_BIN_EXE_swarmlet").as_ref();
        for command in ["doctor", "init"] {
            let output = Output::of(
                cluster
                    .command_of(program, 0, &[command])
                    .env("SWARMLET_RUNTIME", "docker")
                    .env("DOCKER_HOST", &host)
                    .env_remove("DOCKER_CONFIG")
                    .env_remove("HOME"),
            );
            let said = format!("{}{}", output.stdout, output.stderr);
            assert!(said.contains("mock engine"), "{command}: {output:?}");
        }
    });
}
