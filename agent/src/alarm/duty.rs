//! What the daemon must be able to do, and the texts for users if it cannot.

use swarmlet_core::model::Impairment;

/// Something that a promise of swarmlet depends on. Managers store only the texts, so a new duty needs no new schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Duty {
    /// Reading which ports a container has opened.
    ReadPorts,
    /// Writing the tasks, their secrets and the endpoint table to the disk.
    Save,
    /// Connecting containers with each other.
    Network,
    /// Having a balancer that uses the latest table.
    Balancer,
    /// Running the balancer in its own systemd unit.
    BalancerUnit,
    /// Replacing the balancer after an upgrade.
    BalancerUpgrade,
    /// Holding duplicates of the balancer's listening sockets.
    BalancerSockets,
    /// Forwarding in the kernel for the ports and networks that have chosen it.
    KernelPath,
    /// Keeping the proxy ready for the ports of the kernel path.
    FallBack,
    /// Renewing the node's certificate.
    Renew,
    /// Serving Docker's API.
    DockerApi,
    /// Reading the address blocks of the VPC.
    Vpc,
    /// Passing on the notices of EC2.
    Notices,
    /// Leaving the load balancers before the instance is terminated.
    Depart,
    /// Finding the managers in the cluster's parameter.
    FindManagers,
    /// Renewing the credentials of the IAM roles of tasks.
    Credentials,
    /// Stopping a single writer before another node takes it over.
    OneWriter,
    /// Starting a single writer on shared storage, which may need a manager.
    StartWriter,
    /// Following a leader that has all entries which this manager has committed.
    FollowLeader,
    /// Having memory left for tasks.
    Memory,
    /// Having the rules that the engine has written to the host's firewall.
    EngineFirewall,
    /// Having the engine's chains in the host's firewall, which it needs to start containers.
    EngineChains,
    /// Keeping other clients from the task ports, and tasks from the instance metadata.
    PacketFilter,
    /// Deleting the files that a restore or a move has replaced.
    RemoveReplaced,
    /// Reaching the destination of backups, as a manager that may become the leader.
    WriteBackups,
}

/// A name for programs, the failure with its consequence, and the remedy.
type Texts = [&'static str; 3];

const RESTART_ENGINE: &str = "keep the host's firewall from flushing all rules, and restart Docker, which also restarts \
    its containers; on that node, run `systemctl restart docker`";

impl Duty {
    pub(super) fn impairment(self, reason: &str) -> Impairment {
        let [duty, failure, remedy] = self.texts().map(str::to_owned);
        Impairment {
            duty,
            failure,
            reason: reason.to_owned(),
            remedy,
        }
    }

    pub(super) fn failure(self) -> &'static str {
        self.texts()[1]
    }

    #[expect(clippy::too_many_lines, reason = "a table with one row for each duty")]
    fn texts(self) -> Texts {
        match self {
            Self::ReadPorts => [
                "read-ports",
                "cannot read a container's ports, so updates do not wait for tasks without a health check to start \
                 listening",
                "restart the daemon in Docker's PID namespace, with CAP_SYS_PTRACE and CAP_SYS_ADMIN; to write a \
                 systemd unit with these settings, run `swarmlet install`",
            ],
            Self::Save => [
                "save",
                "cannot save its tasks or endpoints, so it needs a manager after a restart",
                "make the data directory writable, and check its disk",
            ],
            Self::Network => [
                Impairment::NETWORK,
                "cannot connect its containers to all other containers",
                "fix the cause; if the problem remains, restart the daemon (systemctl restart swarmlet)",
            ],
            Self::Balancer => [
                "balancer",
                "has no running balancer with up-to-date endpoints, so published ports may fail",
                "check the balancer's log (`journalctl -u 'swarmlet-lb-*'`, or lb.log in the data directory), and \
                 restart the daemon",
            ],
            Self::BalancerUnit => [
                "balancer-unit",
                "runs its balancer without a separate systemd unit, so the balancer has the daemon's privileges",
                "on that node, run `swarmlet lb restart`; if the problem remains, see `journalctl -u swarmlet`",
            ],
            Self::BalancerUpgrade => [
                "balancer-upgrade",
                "cannot replace its outdated balancer",
                "fix the cause; then, on that node, run `swarmlet lb restart`",
            ],
            Self::BalancerSockets => [
                "balancer-sockets",
                "cannot hold the balancer's listening sockets, so connections are refused if the balancer dies",
                "check the daemon's limit of open files, and restart the daemon (systemctl restart swarmlet)",
            ],
            Self::FallBack => [
                Impairment::FALL_BACK,
                "blocks the clients of a port whenever the proxy takes over from the kernel path, such as during a \
                 canary deployment",
                "open the port to all addresses in the host's firewall (ufw, firewalld, nftables); the kernel path \
                 already lets these clients in",
            ],
            Self::KernelPath => [
                Impairment::KERNEL_PATH,
                "cannot use the kernel path, so a proxy forwards the affected connections instead",
                "check that TCP port 2373 is open between the nodes; for details, on that node, run `swarmlet doctor`",
            ],
            Self::Renew => [
                "renew",
                "cannot renew its certificate, and loses its connection to the cluster when the certificate expires",
                "check that the node reaches the managers, and that its data directory is writable",
            ],
            Self::DockerApi => [
                "docker-api",
                "cannot open its socket for Docker's API, so Docker's tools cannot reach the cluster through this \
                 node",
                "free the socket's path, and restart the daemon (systemctl restart swarmlet)",
            ],
            Self::Vpc => [
                "vpc",
                "cannot read the address blocks of its VPC, so container networks may overlap them",
                "allow access to the instance metadata, and restart the daemon (systemctl restart swarmlet)",
            ],
            Self::Notices => [
                "ec2-notices",
                "cannot report EC2 interruption notices, so it is not drained before the instance terminates",
                "check that the node reaches the instance metadata and the managers",
            ],
            Self::Depart => [
                "ec2-departure",
                "cannot deregister from the AWS load balancers and the Auto Scaling group, so connections may break \
                 when the instance terminates",
                "compare the permissions of the instance's role with docs/aws/host-policy.json",
            ],
            Self::Credentials => [
                "aws-credentials",
                "cannot renew the credentials of a task's IAM role, so the task loses its access to AWS when they expire",
                "check that the node reaches a manager, and that the managers can assume the role",
            ],
            Self::OneWriter => [
                Impairment::ONE_WRITER,
                "kept running a task after the cluster had abandoned it, so shared storage may have had two writers",
                "check the task's data; the node stops the task, and this warning ends after 10 min",
            ],
            Self::StartWriter => [
                "start-writer",
                "waits for a manager before it starts a task that writes to shared storage, because another node may \
                 have taken over the task",
                "start the managers; or make sure that no other host runs the task, and on this node run `swarmlet \
                 task start TASK`",
            ],
            Self::FollowLeader => [
                "lost-writes",
                "has acknowledged changes that the leader has lost, so it no longer follows the leader",
                "to keep those changes and lose all later ones, stop the other managers, and on that node run `swarmlet \
                 init --force-new-cluster`; to lose those changes instead, on the leader run `swarmlet node demote ID`; \
                 when the node is a worker, run `swarmlet node promote ID`",
            ],
            Self::Memory => [
                Impairment::MEMORY,
                "is low on memory, so the kernel may kill a container",
                "limit the memory of services, move tasks to other nodes, or use a larger host; to see what tasks use, \
                 run `swarmlet stats`",
            ],
            Self::EngineFirewall => [
                "engine-firewall",
                "has lost Docker's firewall rules, so containers cannot reach the internet",
                RESTART_ENGINE,
            ],
            Self::EngineChains => [
                Impairment::ENGINE_CHAINS,
                "has lost Docker's firewall rules, so containers cannot reach the internet, and new tasks fail",
                RESTART_ENGINE,
            ],
            Self::PacketFilter => [
                Impairment::PACKET_FILTER,
                "cannot set rules of nftables, so any client reaches the task ports of its running tasks, and new tasks \
                 get none",
                "run the daemon as root, on a kernel with the modules nf_tables and nft_fib_inet; or close the task \
                 ports with another firewall, and run `swarmlet cluster update --task-ports-allow 0.0.0.0/0,::/0`",
            ],
            Self::RemoveReplaced => [
                "remove-replaced",
                "cannot delete the files that a restore or a move has left, so the next restore of that volume there waits",
                "on that node, unmount that path, or make it removable; the node then deletes the other files",
            ],
            Self::WriteBackups => [
                "write-backups",
                "cannot write to the backup destination, so backups would stop if it became the leader",
                "give this manager the same access as the leader: the IAM role, the keys in /etc/swarmlet/swarmlet.env \
                 (then restart the daemon), or the mounted share",
            ],
            Self::FindManagers => [
                "ec2-managers",
                "cannot read the managers from the cluster's SSM parameter",
                "compare the permissions of the instance's role with docs/aws/host-policy.json",
            ],
        }
    }
}
