//! Converts the specification of a task and its container.

use swarmlet_core::model::{
    ContainerSpec, HealthCheck, HealthTest, LocalKind, LocalPath, LogDriver, Mount, MountKind,
    RegistryAuth, ResourceRequirements, Resources, Sidecar, TaskSpec,
};

use super::Malformed;
use super::field::{Field, malformed, mirrored, nested, record};
use crate::v1;
use crate::v1::health_check::{Disabled, Exec, Inherit, Test};

mirrored!(MountKind {
    Bind,
    Volume,
    Tmpfs,
});

mirrored!(LocalKind {
    Directory,
    ReadOnly,
    Writable,
    Kept,
});

record!(TaskSpec {
    containers,
    resources,
    restart,
    placement,
    force_update,
    defaults,
    log_driver,
    networks
});
record!(ContainerSpec {
    image,
    entrypoint,
    args,
    env,
    labels,
    mounts,
    health,
    registry_auth,
    check,
    sidecar,
    settings,
    platforms,
    stored_image,
    engine,
    local,
    secrets,
    configs
});
record!(Sidecar {
    name,
    resources,
    log_driver,
    after,
    may_complete
});
record!(LocalPath {
    target,
    kind,
    uid,
    gid,
    mode,
    earlier
});
record!(Mount {
    kind,
    source,
    target,
    read_only,
    options
});
record!(HealthCheck { test, timing });
record!(ResourceRequirements {
    limits,
    reservations
});
record!(Resources {
    nano_cpus,
    memory_bytes,
    pids,
    generic
});
record!(LogDriver { name, options });
nested!(
    TaskSpec,
    ContainerSpec,
    Sidecar,
    LocalPath,
    Mount,
    HealthCheck,
    ResourceRequirements,
    Resources,
    LogDriver
);

impl Field<v1::RegistryAuth> for RegistryAuth {
    fn encode(&self) -> v1::RegistryAuth {
        v1::RegistryAuth {
            header: self.0.clone(),
        }
    }

    fn decode(_: &str, value: v1::RegistryAuth) -> Result<Self, Malformed> {
        Ok(Self(value.header))
    }
}

impl Field<Option<Test>> for HealthTest {
    fn encode(&self) -> Option<Test> {
        Some(match self {
            Self::Inherit => Test::Inherit(Inherit {}),
            Self::Shell(command) => Test::Shell(command.clone()),
            Self::Exec(command) => Test::Exec(Exec {
                command: command.clone(),
            }),
            Self::Disabled => Test::Disabled(Disabled {}),
        })
    }

    fn decode(field: &str, value: Option<Test>) -> Result<Self, Malformed> {
        Ok(match value {
            Some(Test::Inherit(Inherit {})) => Self::Inherit,
            Some(Test::Shell(command)) => Self::Shell(command),
            Some(Test::Exec(Exec { command })) => Self::Exec(command),
            Some(Test::Disabled(Disabled {})) => Self::Disabled,
            None => return Err(malformed(field, "missing, or unknown")),
        })
    }
}
