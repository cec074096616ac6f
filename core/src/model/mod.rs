//! The objects of a cluster: plain structs without behaviour, except for validation and defaults.
//!
//! Their fields correspond to Docker's `ServiceSpec`, `TaskSpec` and `NodeSpec`. Docker's API and Compose files
//! are therefore translated into this model, and need no separate one. `Serialize` uses Docker's names
//! (`PascalCase`) for `inspect` and `--format json`.

mod act;
mod autoscale;
mod aws_role;
mod aws_secret;
mod backup_mark;
mod backup_schedule;
mod calendar;
mod certificate;
mod check;
mod cluster;
mod container;
mod container_files;
mod database_program;
mod database_server;
mod databases;
mod dependency;
mod deployment;
mod engine;
mod engine_network;
mod error_kind;
mod failed_requests;
mod file;
mod file_template;
mod forward;
mod gate;
mod host_path;
mod host_scaling;
mod id;
mod image;
mod invalid;
mod job_run;
mod last_backup;
mod lifecycle;
mod local_path;
mod location;
mod log;
mod mode;
mod mount;
mod network;
mod node;
mod normal;
mod notifier;
mod one_off;
mod one_writer;
mod operation;
mod origins;
mod own_ports;
mod placement;
mod policy_rules;
mod port_range;
mod ports;
mod primary;
mod problem;
mod property;
mod reach;
mod release;
mod release_rules;
pub mod released_texts;
mod resources;
mod restarts;
mod restoration;
mod route;
mod route_option;
mod runnable;
mod service;
mod setting_places;
pub mod settings;
mod shared;
mod sidecar;
mod signal;
mod slot_data;
mod stack;
mod stored_image;
mod task;
mod template;
mod text;
mod time;
mod tls;
mod trigger_rules;
mod update;
mod update_order;
mod validate;
mod variable;
mod volume;
mod volume_files;
mod volume_report;
mod wal;

pub use act::Act;
pub use autoscale::{Autoscale, Scaling};
pub use aws_role::RoleArn;
pub use aws_secret::AwsSecret;
pub use backup_mark::{
    BACKUP_LABEL, BackupMethod, CONTINUOUS_MARK, Dump, LOAD_LABEL, NO_BACKUP_LABEL,
};
pub use backup_schedule::{
    BackupFailure, BackupSchedule, BackupTime, DestinationState, GoodBackup, LatestState, LostSet,
    MissingBackup, TestRestore,
};
pub use calendar::Calendar;
pub use certificate::{
    AcmeAccount, AcmeAuthority, AcmeFailure, AcmeOrder, Certificate, IssuedCertificate,
};
pub use check::{Check, InvalidProbe, Probe};
pub use cluster::{AwsTrust, BackupKey, Cluster, ClusterSpec, JoinSecret, Leader, RootCa};
pub use container::{ContainerSpec, HealthCheck, HealthTest, RegistryAuth, Sidecar, TaskSpec};
pub(crate) use database_server::DatabaseServer;
pub use databases::Database;
pub use dependency::{Condition, Dependency};
pub use deployment::{
    Applied, AppliedAction, Deployment, DeploymentEnd, DeploymentState, Failure, NewDeployment,
    Provenance, StackChange, Staged,
};
pub use engine::{
    Device, DeviceRequest, DnsConfig, EngineOptions, ExtraHost, Ulimit, seccomp_file,
};
pub(crate) use engine::{capability, security_option};
pub use engine_network::EngineNetwork;
pub use error_kind::ErrorKind;
pub use failed_requests::{
    AvoidedTask, FailedRequests, OutlierReason, RequestOutage, RequestTotals, SuspectTasks,
    WaitTotals,
};
pub use file::{Content, Delivered, FileKind, FileReference, FileSpec, StoredFile};
pub use file_template::{FilePart, InvalidFileTemplate, file_template};
pub use forward::{Forward, InvalidForward};
pub use gate::{Gate, Milestone, Prerequisite};
pub use host_path::HostPath;
pub(crate) use host_path::MountedPath;
pub use host_scaling::{HostPhase, HostScaling, ScaleHosts};
pub use id::{
    ClusterId, DeploymentId, FileId, InvalidId, NetworkId, NodeId, OperationId, ServiceId, TaskId,
};
pub use image::{ImageReference, InvalidReference, ResolvedImage};
pub use invalid::InvalidSpec;
pub use job_run::{JobAction, JobOutcome, JobRun, JobRuns, JobStep};
pub use last_backup::{BackupNote, LastBackup};
pub use lifecycle::{Lifecycle, Notice, NoticeKind};
pub use local_path::{LocalKind, LocalPath, path_below};
pub use location::{InvalidLocation, Location};
pub use log::{LogDriver, log_bytes};
pub use mode::{InvalidMode, ModeKind, ServiceMode};
pub use mount::{
    BindOptions, Mount, MountKind, MountOptions, TmpfsOptions, VolumeDriver, VolumeOptions,
};
pub use network::{Attachment, Network, NetworkSpec, NoAddress, ServiceAddress, TaskNetwork};
pub use node::{
    Availability, InvalidAvailability, ManagerInfo, Node, NodeDescription, NodeSpec, NodeState,
    NodeStatus, Platform, PortProblem, Role, RuntimeKind, go_architecture,
};
pub use notifier::{Incident, Notifier, NotifierPing};
pub use one_off::{OneOff, OneOffCommand};
pub use operation::{Operation, OperationAction, OperationKind, OperationPhase, OperationStep};
pub use origins::{NAMESPACE_LABEL, Origins, is_of};
pub use own_ports::{OwnPorts, PublishedPort};
pub use placement::{
    Constraint, ConstraintOp, InvalidConstraint, InvalidPreference, Placement, Preference,
};
pub use port_range::{PortRange, PublishedRange};
pub(crate) use ports::Conflict;
pub use ports::{PortMode, PortOptions, PortSpec, Protocol, ProxyProtocol};
pub use primary::{MemberRole, PrimaryClaim, PrimaryNote, PrimaryStatus, Switchover};
pub use problem::{Closed, DiskUser, Impairment, NodeProblem, Place, Problem, ProblemKind};
pub use property::Property;
pub use reach::{ClosedPort, Probed, Reach};
pub use release::{Answers, Release, ReleaseCounts, ReleasePhase, ReleaseStep, Served};
pub use resources::{ResourceRequirements, Resources};
pub use restarts::{Crash, ServiceRestarts};
pub use restoration::{LostVolume, Restoration, Returning};
pub use route::PortRoute;
pub use route_option::{OptionKind, RouteOption};
pub use runnable::MAX_HOSTNAME;
pub(crate) use runnable::volume_name_fault;
pub use service::{Rebalance, RestoredVolume, Service, ServiceSpec, StepRepeat};
pub use setting_places::{Section, Setting};
pub use settings::{
    CheckTiming, ContainerSettings, EndpointMode, EngineSettings, FailureAction, FailureRatio,
    HealthTiming, InvalidRatio, LbConfig, LbPolicy, Promotion, ReleaseConfig, RestartCondition,
    RestartPolicy, Strategy, UnhealthyAction, UpdateConfig, UpdateOrder, UpdateStrategy,
};
pub use settings::{Concurrency, MissedFires, PrimaryCheck, Triggers};
pub use shared::Shared;
pub use signal::signal_number;
pub use slot_data::{LeftCopy, Succession, slot_volume_name};
pub use stack::{
    BackupLease, CreatedVolume, Expiry, ExpiryChange, StackAction, StackInstance, StackPhase,
    StackStep,
};
pub use stored_image::{
    Blob, BlobCopy, Digest, ImageChange, ImageContent, ImageVariant, InvalidDigest, SavedBlobs,
    StackBuild, StoredImage,
};
pub use swarmlet_primitives::{Cidr, InvalidCidr, is_public};
pub use task::{
    ContainerStatus, DependencyState, Draining, RestartHistory, SidecarStatus, Task, TaskPort,
    TaskState, TaskStatus,
};
pub use template::{InvalidTemplate, Part, Placeholder, template};
pub use text::{cut, printable, printable_lines};
pub use time::{Timestamp, Version};
pub use tls::PortTls;
pub use update::{Bounds, UpdateState, UpdateStatus};
pub use validate::{MAX_SPEC_BYTES, is_host_name};
pub use variable::{VariablePart, escape_braces, secrets_in, variable};
pub(crate) use volume::is_local;
pub use volume::{IncompleteData, Volume};
pub use volume_files::VolumeFiles;
pub use volume_report::{
    NodeVolumes, ReportedVolume, VolumeCopy, VolumeList, VolumeRemoval, VolumeReport, VolumeStamp,
};
pub use wal::{RestorableRange, WalCursor, WalProblem, WalStatus};

#[cfg(test)]
mod name_tests;
