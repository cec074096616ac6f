//! A leader, and two nodes whose engines do what they are told.

use super::*;

pub(super) struct Cluster {
    pub(super) world: World,
    pub(super) rounds: Rounds,
    pub(super) leader_for: Duration,
    pub(super) random: Random,
    /// The identities of volumes, by node and name.
    pub(super) disks: BTreeMap<(u8, String), String>,
    /// This node reports and removes no volume.
    pub(super) silent: Option<u8>,
    /// The leader stores only removals.
    pub(super) is_disk_full: bool,
}

fn platform() -> Platform {
    Platform {
        os: "linux".to_owned(),
        arch: "amd64".to_owned(),
    }
}

impl Cluster {
    pub(super) fn new() -> Self {
        let mut cluster = Self {
            world: World::new(2),
            rounds: Rounds::default(),
            leader_for: HOUR,
            random: Random::new(1),
            disks: BTreeMap::new(),
            silent: None,
            is_disk_full: false,
        };
        for node in Vec::from_iter(cluster.world.state.nodes().cloned()) {
            let mut description = Box::new(node.description);
            description.relay_port = 2374;
            description.runtime = crate::model::RuntimeKind::Docker;
            cluster.world.ok(Command::DescribeNode {
                id: node.id,
                description,
            });
        }
        cluster.run(2);
        cluster
    }

    /// A service on node 2 with one object of each kind. Its volume is marked for backups.
    pub(super) fn changes(
        &mut self,
        stack: &str,
        edit: impl FnOnce(&mut ServiceSpec),
    ) -> Vec<StackChange> {
        let labels = BTreeMap::from([(NAMESPACE_LABEL.to_owned(), stack.to_owned())]);
        let [network, secret, data] = ["net", "key", "data"].map(|key| format!("{stack}_{key}"));
        let mut service = spec(&format!("{stack}_db"), 1);
        service.labels.clone_from(&labels);
        service.task.placement.constraints = vec!["node.hostname==n2".parse().unwrap()];
        service.task.networks = vec![Attachment {
            network: network.clone(),
            aliases: Vec::new(),
        }];
        let container = &mut service.task.containers[0];
        container.image = self.build(stack);
        container.secrets = vec![FileReference::new(&secret)];
        container.mounts = vec![volume(&data)];
        container.mounts[0].options.volume.labels = labels.clone();
        edit(&mut service);
        service.normalize();
        images::pin(&self.world.state, None, &mut service);
        let bits = self.random.next_u128();
        vec![
            StackChange::PutNetwork {
                id: NetworkId::from_random(bits),
                spec: NetworkSpec {
                    name: network,
                    labels: labels.clone(),
                    ..NetworkSpec::default()
                },
            },
            StackChange::PutFile {
                id: FileId::from_random(bits),
                kind: FileKind::Secret,
                spec: FileSpec {
                    name: secret,
                    labels,
                    content: Content("secret".into()),
                    is_template: false,
                },
            },
            StackChange::PutService {
                id: ServiceId::from_random(bits),
                spec: Box::new(service),
            },
        ]
    }

    pub(super) fn build(&mut self, stack: &str) -> String {
        let (digest, name) = (
            Digest([stack.as_bytes()[0]; 32]),
            format!("{stack}_db:latest"),
        );
        let variants = vec![ImageVariant {
            platform: platform(),
            config: digest,
            layers: Vec::new(),
        }];
        self.world.ok(ImageChange::AddCopy(BlobCopy {
            digest,
            bytes: 1,
            node: node_id(1),
        }));
        self.world.ok(ImageChange::Put {
            name: name.clone(),
            content: ImageContent { variants },
            built_by: Some(self.command_of(stack)),
        });
        name
    }

    pub(super) fn command_of(&self, stack: &str) -> StackBuild {
        StackBuild {
            stack: stack.to_owned(),
            began_at: self.world.now,
            is_preview: stack == "pr",
        }
    }

    pub(super) fn start(
        &mut self,
        stack: &str,
        expiry: ExpiryChange,
        edit: impl FnOnce(&mut ServiceSpec),
    ) -> Result<(), Rejection> {
        let changes = self.changes(stack, edit);
        let (state, now) = (&self.world.state, self.world.now);
        let new = NewDeployment {
            id: DeploymentId::from_random(self.random.next_u128()),
            stack: stack.to_owned(),
            number: 0,
            user: "ci".to_owned(),
            provenance: Provenance {
                began_at: Some(now),
                ..Provenance::default()
            },
            changes: 0,
            restores: None,
            rolls_back: false,
            patience: verdict::PATIENCE,
            expiry,
        };
        for command in deployment::start(state, new, changes, now, &mut self.random)? {
            self.world.ok(command);
        }
        Ok(())
    }

    #[track_caller]
    pub(super) fn deploy(
        &mut self,
        stack: &str,
        expiry: ExpiryChange,
        edit: impl FnOnce(&mut ServiceSpec),
    ) {
        self.start(stack, expiry, edit).unwrap();
        self.run(20);
    }

    pub(super) fn delete(&mut self, name: &str) {
        let stack = find(&self.world.state, name).unwrap();
        self.world
            .ok(deletion(&self.world.state, stack, ReliantRoutes::Refuse).unwrap());
        self.run(20);
    }

    pub(super) fn remove_services(&mut self, stack: &str) {
        let id = self
            .world
            .state
            .services_of(stack)
            .next()
            .unwrap()
            .id
            .clone();
        self.world.ok(Command::RemoveService { id });
        self.run(20);
    }

    /// Lets time pass on all clocks at once, and then plays some seconds.
    pub(super) fn wait(&mut self, time: Duration) {
        self.world.pass(time);
        self.leader_for += time;
        self.run(20);
    }

    pub(super) fn run(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.world.pass(Duration::from_secs(1));
            self.leader_for += Duration::from_secs(1);
            let heard = Heard {
                leader_for: self.leader_for,
                ..Heard::default()
            };
            let (state, seed) = (&self.world.state, self.random.below(u64::MAX));
            let mut decisions = self.rounds.decide(state, heard, self.world.now, seed);
            decisions.retain(|one| {
                !matches!(
                    one.command,
                    Command::ReportNode { .. } | Command::ReportProblems { .. }
                )
            });
            if self.is_disk_full {
                crate::disk_space::retain_removals(state, &mut decisions, self.world.now);
            }
            self.world.propose(decisions);
            self.play_node(1);
            self.play_node(2);
        }
    }

    fn play_node(&mut self, number: u8) {
        let state = self.world.state.clone();
        let Some(node) = state.node(&node_id(number)).filter(|node| node.is_ready()) else {
            return;
        };
        for task in state.tasks_on(&node.id).filter(|task| task.is_live()) {
            for (name, _) in task.volume_mounts(node) {
                let identity = task.id.to_string();
                self.disks.entry((number, name)).or_insert(identity);
            }
            let reached = task.desired.min(TaskState::Shutdown);
            if task.status.state != reached {
                self.world.report(&task.id, reached);
            }
        }
        let list = state.node_volumes(&node.id).into_iter();
        let list = list.filter(|_| self.silent != Some(number));
        for removal in list.flat_map(|list| list.pending_removals()) {
            self.disks.retain(|(holder, name), identity| {
                (*holder, name, &*identity) != (number, &removal.name, &removal.identity)
            });
        }
        let own = self
            .disks
            .iter()
            .filter(|((holder, _), _)| *holder == number);
        let list = VolumeList {
            volumes: Vec::from_iter(own.map(|((_, name), identity)| ReportedVolume {
                name: name.clone(),
                identity: identity.clone(),
                ..ReportedVolume::default()
            })),
            ..VolumeList::default()
        };
        let report = volumes::report(&self.world.state, &node.id, &list);
        self.world
            .propose(report.filter(|_| self.silent != Some(number)));
    }

    /// Everything in the state and on the disks whose name begins with this text.
    pub(super) fn objects(&self, prefix: &str) -> Vec<String> {
        let state = &self.world.state;
        let mut names = Vec::from_iter(state.services().map(|one| one.spec.name.clone()));
        names.extend(state.networks().map(|one| one.spec.name.clone()));
        names.extend(state.files().map(|one| one.spec.name.clone()));
        names.extend(state.images().map(|one| one.name.clone()));
        names.extend(state.volumes().map(|one| one.name.clone()));
        names.extend(
            self.disks
                .keys()
                .map(|(node, name)| format!("{name}@n{node}")),
        );
        names.retain(|name| name.starts_with(prefix) && name != "default");
        names
    }

    pub(super) fn answer(&self, request: Request<'_>) -> Vec<String> {
        let losses = losses::assess(&self.world.state, request).unwrap();
        Vec::from_iter(losses.into_iter().map(|loss| loss.text))
    }
}
