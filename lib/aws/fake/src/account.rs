//! An account with one Auto Scaling group and its target group.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use serde_json::json;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::bucket::Bucket;
use crate::sts::{Role, Session};

/// The number of the account.
pub const ACCOUNT: &str = "123456789012";

/// The region of all instances.
pub const REGION: &str = "eu-west-1";

pub(crate) const GROUP: &str = "swarmlet-prod";
pub(crate) const LIFECYCLE: &str = "autoscaling/target-lifecycle-state";

/// Everything that the fake knows.
#[derive(Debug, Default)]
pub struct Account {
    /// By their ids.
    pub instances: BTreeMap<String, Instance>,
    /// The buckets of S3, by their names.
    pub buckets: BTreeMap<String, Bucket>,
    /// The minimum, the desired and the maximum capacity of the group.
    pub capacity: [u32; 3],
    /// Whether an instance refresh runs.
    pub is_refreshing: bool,
    /// The roles of tasks, by their names.
    pub roles: BTreeMap<String, Role>,
    /// By their access keys.
    pub(crate) sessions: BTreeMap<String, Session>,
    /// The secrets of Secrets Manager, by their names.
    pub secrets: BTreeMap<String, String>,
    /// The parameters of SSM.
    pub parameters: BTreeMap<String, String>,
    /// The KMS key of each parameter of the type `SecureString`.
    pub kms_keys: BTreeMap<String, String>,
    /// The parameters of the advanced tier, which is the default of this account.
    pub advanced: BTreeSet<String>,
    /// When a call last wrote each parameter, in seconds since 1970. Those that a test has inserted are old.
    pub(crate) written_s: BTreeMap<String, i64>,
    /// So many reads of a parameter find none, as if all came before its creation.
    pub early_reads: u32,
    /// The commands of SSM. A test carries them out.
    pub invocations: Vec<Invocation>,
    /// Whether the target group belongs to a Network Load Balancer.
    pub network_balancer: bool,
    /// Whether the group also lists a target group that was deleted.
    pub deleted_target_group: bool,
    /// How long a deregistered target drains.
    pub deregistration_delay: Duration,
    /// Whether the group has the health check type ELB and no hook, and instances have a hop limit of 2.
    pub misconfigured: bool,
    /// The suspended processes of the group.
    pub suspended: Vec<&'static str>,
    /// Actions that are denied although the documented policy allows them.
    pub denied: BTreeSet<&'static str>,
    /// The next calls fail with these statuses and codes, from the last to the first.
    pub failures: Vec<(u16, &'static str)>,
    /// How far the clock of AWS is ahead.
    pub ahead_s: i64,
    /// A change makes all tokens of the metadata service expire.
    pub token_generation: u32,
    /// The password that ECR gives out.
    pub ecr_password: String,
    /// The region and the action of each call that was carried out, as in `eu-west-1 ssm:GetParameter`.
    pub calls: Vec<String>,
    /// Each distinct call but those of S3, as JSON with `action`, `target`, `input` and `answer`.
    pub transcript: BTreeSet<String>,
}

/// An EC2 instance of the group.
#[derive(Debug)]
pub struct Instance {
    /// The paths below `meta-data/`, except for credentials.
    pub metadata: BTreeMap<&'static str, String>,
    /// The name of its IAM role.
    pub role: String,
    /// The number of its account.
    pub account: &'static str,
    /// When it was deregistered from the target group.
    pub deregistered: Option<Instant>,
    /// Whether its SSM agent has died without SSM noticing.
    pub ssm_silent: bool,
    /// Whether it has completed its launch hook.
    pub in_service: bool,
    /// Whether it has completed its termination hook.
    pub completed: bool,
    /// Whether it is gone.
    pub terminated: bool,
}

/// The state of an instance in the target group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// It gets new connections.
    Healthy,
    /// It may still get some.
    Draining,
    /// It has none.
    Unused,
}

/// A command that SSM has accepted.
#[derive(Debug, Clone)]
pub struct Invocation {
    /// Where it is to run.
    pub instance: String,
    /// The script of the document, with its parameters filled in.
    pub script: String,
    /// Exit code, stdout and stderr.
    pub result: Option<(i32, String, String)>,
    /// The first question about a command finds nothing.
    pub(crate) visible: bool,
}

impl Account {
    /// Adds an instance with the role `host`, and returns its id.
    pub fn launch(&mut self, address: Ipv4Addr, zone: char) -> String {
        let id = format!("i-{:017x}", self.instances.len() + 1);
        let metadata = [
            ("instance-id", id.as_str()),
            ("local-ipv4", &address.to_string()),
            ("placement/region", REGION),
            ("placement/availability-zone", &format!("{REGION}{zone}")),
            ("mac", "0e:49"),
            (
                "network/interfaces/macs/0e:49/vpc-ipv4-cidr-blocks",
                "10.99.0.0/16\n100.64.0.0/16",
            ),
            ("events/maintenance/scheduled", "[]"),
            (LIFECYCLE, "InService"),
        ];
        let instance = Instance {
            metadata: metadata.map(|(path, text)| (path, text.to_owned())).into(),
            role: "host".to_owned(),
            account: ACCOUNT,
            deregistered: None,
            completed: false,
            in_service: false,
            ssm_silent: false,
            terminated: false,
        };
        self.instances.insert(id.clone(), instance);
        id
    }

    /// Panics if there is none.
    pub fn instance(&mut self, id: &str) -> &mut Instance {
        self.instances.get_mut(id).unwrap()
    }

    /// The bucket with this name. It is created if there is none.
    pub fn bucket(&mut self, name: &str) -> &mut Bucket {
        self.buckets.entry(name.to_owned()).or_default()
    }

    /// Begins a termination by the group: it deregisters the instance, and then waits for the hook.
    pub fn scale_in(&mut self, id: &str) {
        let instance = self.instance(id);
        instance.metadata.insert(LIFECYCLE, "Terminated".to_owned());
        instance.deregistered.get_or_insert_with(Instant::now);
    }

    /// Announces that a spot instance is terminated in two minutes.
    pub fn interrupt(&mut self, id: &str) {
        let time = (self.now() + Duration::from_secs(120))
            .format(&Rfc3339)
            .unwrap();
        let notice = json!({"action": "terminate", "time": time});
        self.instance(id)
            .metadata
            .insert("spot/instance-action", notice.to_string());
    }

    /// What `DescribeTargetHealth` says.
    #[must_use]
    pub fn target(&self, id: &str) -> Target {
        match self.instances[id].deregistered {
            None => Target::Healthy,
            Some(at) if at.elapsed() < self.deregistration_delay => Target::Draining,
            Some(_) => Target::Unused,
        }
    }

    /// The number of calls whose entries in [`calls`](Self::calls) end with this text.
    #[must_use]
    pub fn count(&self, end: &str) -> usize {
        self.calls.iter().filter(|call| call.ends_with(end)).count()
    }

    pub(crate) fn now(&self) -> OffsetDateTime {
        OffsetDateTime::now_utc() + time::Duration::seconds(self.ahead_s)
    }
}
