//! An Auto Scaling group on the shared hosts.

use std::net::TcpListener;
use std::sync::Mutex;
use std::thread;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarmlet_aws_fake::FakeAws;
use swarmlet_integration_tests::{CLIENT, Host, Output, swarmlet_binary, wait_until};

use crate::cluster::{Cluster, LATER};

/// `install-prerequisites` puts moto and boto3 there.
pub(super) const PYTHON: &str = "/var/cache/swarmlet-tests/moto/bin/python";
pub(super) const HERE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clusters/aws");
pub(super) const USER_DATA: &str = "join --aws prod";

pub(super) struct Fleet {
    pub(super) aws: FakeAws,
    pub(super) cluster: Cluster,
    /// The latest instance on each host.
    ids: Mutex<Vec<String>>,
}

impl Fleet {
    pub(super) fn new(hosts: u8) -> Self {
        Self::on(Cluster::of(hosts).unwrap())
    }

    pub(super) fn on(cluster: Cluster) -> Self {
        let hosts = cluster.hosts.iter().count();
        let bound = cluster
            .hosts
            .client()
            .thread(|| TcpListener::bind((CLIENT, 0)));
        let aws = FakeAws::start(bound.unwrap().join().unwrap().flatten().unwrap());
        Self {
            aws,
            cluster,
            ids: Mutex::new(vec![String::new(); hosts]),
        }
    }

    pub(super) fn host(&self, number: usize) -> &Host {
        &self.cluster.hosts[number]
    }

    pub(super) fn id(&self, number: usize) -> String {
        self.ids.lock().unwrap()[number].clone()
    }

    /// Makes a host a new instance.
    pub(super) fn launch(&self, number: usize, zone: char) -> String {
        let id = self.aws.account().launch(self.host(number).address(), zone);
        self.ids.lock().unwrap()[number].clone_from(&id);
        id
    }

    /// Launches instances and runs their user data, all at the same time. Returns what they printed.
    pub(super) fn start(&self, instances: &[(usize, char)]) -> Vec<String> {
        thread::scope(|scope| {
            let joins = Vec::from_iter(instances.iter().map(|&(number, zone)| {
                self.launch(number, zone);
                scope.spawn(move || self.ok(number, USER_DATA))
            }));
            joins.into_iter().map(|join| join.join().unwrap()).collect()
        })
    }

    /// The arguments of `env` that run swarmlet on an instance. Its node has the name of the instance.
    pub(super) fn line(&self, number: usize, words: &str) -> Vec<String> {
        let (url, id) = (self.aws.url(), self.id(number));
        let mut line = vec![
            format!("AWS_ENDPOINT_URL={url}"),
            format!("AWS_EC2_METADATA_SERVICE_ENDPOINT={url}/{id}"),
            "AWS_EC2_METADATA_DISABLED=".to_owned(),
            // S3 prefers these to the role and to the endpoint of all services.
            "AWS_ACCESS_KEY_ID=".to_owned(),
            "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=".to_owned(),
            "AWS_CONTAINER_CREDENTIALS_FULL_URI=".to_owned(),
            "AWS_ENDPOINT_URL_S3=".to_owned(),
            // The size of parts at AWS, although the fake has another address.
            "SWARMLET_S3_PART_MIB=8".to_owned(),
            format!("SWARMLET_HOSTNAME={id}"),
            swarmlet_binary().unwrap().display().to_string(),
        ];
        line.extend(words.split(' ').map(str::to_owned));
        line
    }

    pub(super) fn run(&self, number: usize, words: &str) -> Output {
        let line = self.line(number, words);
        self.host(number)
            .run("env", &Vec::from_iter(line.iter().map(String::as_str)))
            .unwrap()
    }

    #[track_caller]
    pub(super) fn ok(&self, number: usize, words: &str) -> String {
        self.run(number, words).success().unwrap()
    }

    pub(super) fn start_daemon(&self, number: usize) {
        let line = self.line(number, "daemon");
        self.host(number)
            .spawn(
                "daemon",
                "env",
                &Vec::from_iter(line.iter().map(String::as_str)),
            )
            .unwrap();
    }

    pub(super) fn power_off(&self, number: usize) {
        self.host(number).pull_the_plug().unwrap();
        let id = self.id(number);
        self.aws.account().instance(&id).terminated = true;
    }

    /// The hosts of the running managers in the cluster's parameter.
    pub(super) fn published(&self) -> Vec<usize> {
        let ids = self.ids.lock().unwrap().clone();
        let account = self.aws.account();
        let is_there = |id: &String| {
            !id.is_empty()
                && account.parameters["/swarmlet/prod"].contains(id)
                && !account.instances[id].terminated
        };
        (0..ids.len())
            .filter(|&number| is_there(&ids[number]))
            .collect()
    }

    pub(super) fn leader(&self) -> usize {
        let nodes = self.nodes().unwrap();
        let leader = nodes
            .iter()
            .find(|node| node["ManagerStatus"] == "Leader")
            .unwrap();
        self.ids
            .lock()
            .unwrap()
            .iter()
            .position(|id| leader["Hostname"] == **id)
            .unwrap()
    }

    /// `node ls` on any manager.
    pub(super) fn nodes(&self) -> Result<Vec<Value>> {
        let found = self
            .published()
            .into_iter()
            .find_map(|number| self.cluster.nodes(self.host(number)).ok());
        Ok(found.context("no manager answers")?.into_values().collect())
    }

    /// Waits for so many ready nodes and no others, with one voter in each of these zones. Returns the voters' hosts.
    #[track_caller]
    pub(super) fn settled(&self, count: usize, zones: &str) -> Vec<usize> {
        wait_until(
            LATER,
            &format!("{count} nodes with managers in {zones}"),
            || {
                let (nodes, managers) = (self.nodes()?, self.published());
                let ids = Vec::from_iter(managers.iter().map(|&number| self.id(number)));
                let is_settled = |node: &Value| {
                    let statuses: &[_] = if ids.iter().any(|id| node["Hostname"] == **id) {
                        &["Leader", "Reachable"]
                    } else {
                        &[""]
                    };
                    node["Status"] == "Ready"
                        && statuses
                            .iter()
                            .any(|status| node["ManagerStatus"] == *status)
                };
                let zone = |id| {
                    self.aws.account().instances[id].metadata["placement/availability-zone"]
                        .chars()
                        .last()
                };
                let mut found = Vec::from_iter(ids.iter().filter_map(zone));
                found.sort_unstable();
                ensure!(
                    nodes.len() == count
                        && nodes.iter().all(is_settled)
                        && String::from_iter(found) == zones,
                    "{ids:?} in {nodes:?}"
                );
                Ok(Some(managers))
            },
        )
        .unwrap()
    }

    pub(super) fn is_healthy(&self, number: usize) -> bool {
        let url = format!("http://{}:2378/healthz", self.host(number).address());
        self.cluster
            .hosts
            .client()
            .run("curl", &["--noproxy", "*", "-fs", &url])
            .unwrap()
            .code
            == Some(0)
    }
}

impl Drop for Fleet {
    /// Checks all calls of the test against the models of botocore.
    fn drop(&mut self) {
        if thread::panicking() {
            return;
        }
        let file = self.host(0).namespace().directory().join("transcript");
        std::fs::write(
            &file,
            Vec::from_iter(self.aws.account().transcript.clone()).join("\n"),
        )
        .unwrap();
        let checked = self.cluster.hosts.client().run(
            PYTHON,
            &[&format!("{HERE}/models.py"), file.to_str().unwrap()],
        );
        eprint!("{}", checked.unwrap().success().unwrap());
    }
}

/// A command has failed with this text.
#[track_caller]
pub(super) fn check_failed(output: &Output, expected: &str) {
    assert!(
        output.code == Some(1) && output.stderr.contains(expected),
        "expected {expected:?}: {output:?}"
    );
    eprint!("{}", output.stderr);
}
