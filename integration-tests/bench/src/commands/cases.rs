//! What is timed. The lines are bash, with the functions of `functions.sh`.

/// A command, and what a user would do without swarmlet.
pub(super) struct Case {
    name: &'static str,
    unit: &'static str,
    /// A small and a large input. The lines find it in `SIZE`.
    pub(super) sizes: [u32; 2],
    pub(super) place: Place,
    /// It stays in the cluster, so such a case comes last.
    pub(super) needs_spare_host: bool,
    pub(super) prepare: &'static str,
    pub(super) before_each: &'static str,
    pub(super) own: &'static str,
    pub(super) peer: &'static str,
    pub(super) clean_up: &'static str,
}

/// Where the lines run.
#[derive(Clone, Copy)]
pub(super) enum Place {
    Manager,
    /// Its commands reach the manager through SSH.
    Laptop,
}

impl Case {
    pub(super) fn title(&self, size: u32) -> String {
        format!("{} of {size} {}", self.name, self.unit)
    }
}

const USUAL: Case = Case {
    name: "",
    unit: "MB",
    sizes: [2, 300],
    place: Place::Manager,
    needs_spare_host: false,
    prepare: "",
    before_each: "",
    own: "",
    peer: "",
    clean_up: "",
};

pub(super) const CASES: &[Case] = &[
    Case {
        name: "exec out",
        prepare: "make_file",
        own: "swarmlet exec box busybox cat /data/file | discard",
        peer: "worker exec box busybox cat /data/file | discard",
        ..USUAL
    },
    Case {
        name: "exec in",
        prepare: "make_file",
        own: "swarmlet exec -i box busybox wc -c <file",
        peer: "worker exec -i box busybox wc -c <file",
        ..USUAL
    },
    Case {
        name: "cp out",
        prepare: "make_file",
        before_each: "rm -f got",
        own: "swarmlet cp box:/data/file got",
        peer: "worker cp box:/data/file got",
        ..USUAL
    },
    Case {
        name: "cp in",
        prepare: "make_file",
        own: "swarmlet cp file box:/put",
        peer: "worker cp file box:/put",
        ..USUAL
    },
    Case {
        name: "run",
        unit: "commands",
        sizes: [1, 5],
        before_each: "sleep 1",
        own: "for _ in $(seq $SIZE); do swarmlet run box busybox true </dev/null; done",
        peer: "for _ in $(seq $SIZE); do worker run --rm servers busybox true; done",
        ..USUAL
    },
    // A task has a network with names, for which Docker starts a resolver.
    Case {
        name: "run beside a network",
        unit: "commands",
        sizes: [1, 5],
        before_each: "sleep 1",
        own: "for _ in $(seq $SIZE); do swarmlet run box busybox true </dev/null; done",
        peer: "for _ in $(seq $SIZE); do worker run --rm --network names servers busybox true; done",
        ..USUAL
    },
    Case {
        name: "live backup",
        prepare: "make_volume v$SIZE",
        before_each: "rm -f own.age plain.age",
        own: "swarmlet volume backup -qy --live v$SIZE own.age",
        peer: "pack v$SIZE",
        clean_up: "remove_volume v$SIZE",
        ..USUAL
    },
    Case {
        name: "volume export",
        prepare: "make_volume v$SIZE; rm -f own.age; swarmlet volume backup -qy --live v$SIZE own.age; pack v$SIZE",
        own: "swarmlet volume export -q v$SIZE own.age | discard",
        peer: "unpack | discard",
        clean_up: "remove_volume v$SIZE",
        ..USUAL
    },
    Case {
        name: "restore",
        prepare: "make_volume v$SIZE; rm -f own.age; swarmlet volume backup -qy --live v$SIZE own.age; pack v$SIZE",
        before_each: "rm -rf copy; mkdir copy; delete_volume restored",
        own: "swarmlet volume restore -qy --node host2 restored own.age",
        peer: "unpack | tar -xf - -C copy && sync -f copy",
        clean_up: "remove_volume v$SIZE",
        ..USUAL
    },
    Case {
        name: "image push",
        unit: "MB",
        sizes: [2, 170],
        before_each: "make_image",
        own: "swarmlet image push -q pushed",
        peer: "docker save pushed | worker load",
        ..USUAL
    },
    Case {
        name: "service logs",
        unit: "lines",
        sizes: [100, 100_000],
        prepare: "make_log",
        own: "swarmlet service logs talker | discard",
        peer: "docker service logs talker | discard",
        clean_up: "swarmlet service rm talker; docker service rm talker",
        ..USUAL
    },
    Case {
        name: "stack deploy",
        unit: "services",
        sizes: [10, 700],
        prepare: "write_stack",
        before_each: "remove_stack",
        own: "deploy_own",
        peer: "deploy_peer",
        clean_up: "remove_stack",
        ..USUAL
    },
    Case {
        name: "service ls",
        unit: "services",
        sizes: [10, 200],
        prepare: "make_stack",
        own: "ten_times swarmlet service ls",
        peer: "ten_times docker service ls",
        clean_up: "remove_stack",
        ..USUAL
    },
    Case {
        name: "API: service ls",
        unit: "services",
        sizes: [10, 200],
        prepare: "make_stack",
        own: "ten_times api service ls",
        peer: "ten_times docker service ls",
        clean_up: "remove_stack",
        ..USUAL
    },
    Case {
        name: "service inspect",
        unit: "services",
        sizes: [10, 200],
        prepare: "make_stack",
        own: "ten_times swarmlet service inspect many_s1",
        peer: "ten_times docker service inspect many_s1",
        clean_up: "remove_stack",
        ..USUAL
    },
    Case {
        name: "API: service inspect",
        unit: "services",
        sizes: [10, 200],
        prepare: "make_stack",
        own: "ten_times api service inspect many_s1",
        peer: "ten_times docker service inspect many_s1",
        clean_up: "remove_stack",
        ..USUAL
    },
    Case {
        name: "service update",
        unit: "services",
        sizes: [10, 200],
        prepare: "make_stack",
        own: "ten_times swarmlet service update -d --label-add n=$RANDOM many_s1",
        peer: "ten_times docker service update -d --label-add n=$RANDOM many_s1",
        clean_up: "remove_stack",
        ..USUAL
    },
    Case {
        name: "API: service update",
        unit: "services",
        sizes: [10, 200],
        prepare: "make_stack",
        own: "ten_times api service update -d --label-add n=$RANDOM many_s1",
        peer: "ten_times docker service update -d --label-add n=$RANDOM many_s1",
        clean_up: "remove_stack",
        ..USUAL
    },
    Case {
        name: "web page",
        unit: "services",
        sizes: [10, 200],
        prepare: "make_stack; background 8000 $PROGRAM ui --port 8000",
        own: r#"ten_times curl -fsS "$(head -1 background-8000.log)""#,
        peer: "ten_times docker service ls",
        clean_up: "stop_background; remove_stack",
        ..USUAL
    },
    Case {
        name: "UDP port",
        unit: "clients",
        sizes: [1, 50],
        prepare: "start_udp_proxy",
        own: "datagrams 53",
        peer: "datagrams 54",
        clean_up: "stop_background",
        ..USUAL
    },
    Case {
        name: "SSH: exec out",
        place: Place::Laptop,
        prepare: "make_file",
        own: "swarmlet exec box busybox cat /data/file | discard",
        peer: "remote $WORKER exec box busybox cat /data/file | discard",
        ..USUAL
    },
    Case {
        name: "SSH: cp in",
        place: Place::Laptop,
        prepare: "make_file",
        own: "swarmlet cp file box:/put",
        peer: "remote $WORKER cp file box:/put",
        ..USUAL
    },
    Case {
        name: "SSH: image push",
        unit: "MB",
        sizes: [2, 170],
        place: Place::Laptop,
        before_each: "make_image",
        own: "swarmlet image push -q pushed",
        peer: "docker save pushed | ssh root@$WORKER docker load",
        ..USUAL
    },
    Case {
        name: "SSH: service ps",
        unit: "commands",
        sizes: [1, 5],
        place: Place::Laptop,
        own: "for _ in $(seq $SIZE); do swarmlet service ps box; done",
        peer: "for _ in $(seq $SIZE); do remote $MANAGER node ps; done",
        ..USUAL
    },
    Case {
        name: "SSH: forward",
        place: Place::Laptop,
        prepare: "make_file; background 8001 $PROGRAM forward box 8001:80; background 8002 ssh -NL 8002:$WORKER:8080 root@$MANAGER",
        own: "curl -fsS 127.0.0.1:8001/file | discard",
        peer: "curl -fsS 127.0.0.1:8002/file | discard",
        clean_up: "stop_background",
        ..USUAL
    },
    Case {
        name: "volume move",
        needs_spare_host: true,
        prepare: "make_volume m$SIZE",
        before_each: "rm -rf copy; mkdir copy; swarmlet volume move -qy m$SIZE host2 || true; swarmlet volume rm --node host3 m$SIZE || true; sleep 2",
        own: "swarmlet volume move -qy --no-wait m$SIZE host3",
        peer: "copy_with_tar m$SIZE",
        clean_up: "remove_volume m$SIZE",
        ..USUAL
    },
];
