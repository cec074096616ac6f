//! Converts observations of nodes, and the problems derived from them.

use std::time::Duration;

use swarmlet_core::diagnosis::{DescriptorUse, DiskSpace, Failing, Observation, Peer, ProbedPort};
use swarmlet_core::model::{
    Closed, DiskUser, Impairment, NodeId, NodeProblem, Place, Problem, ProblemKind, Timestamp,
};

use super::Malformed;
use super::field::{
    Result, address, enumeration, id, list, malformed, messages, mirrored, port, required,
};
use crate::v1;
use crate::v1::problem::Kind;

mirrored!(Closed {
    Dropped,
    Refused,
    Unreachable,
});
mirrored!(DiskUser {
    State,
    Engine,
    Mount
});
mirrored!(ProbedPort {
    Tasks,
    Cluster,
    Relay
});

impl From<&Place> for v1::Place {
    fn from(place: &Place) -> Self {
        Self {
            node_id: place.node.to_string(),
            hostname: place.hostname.clone(),
            address: place.address.to_string(),
        }
    }
}

impl TryFrom<v1::Place> for Place {
    type Error = Malformed;

    fn try_from(message: v1::Place) -> Result<Self> {
        Ok(Self {
            node: id("node_id", &message.node_id, NodeId::parse)?,
            hostname: message.hostname,
            address: address("address", &message.address)?,
        })
    }
}

impl From<&Problem> for v1::Problem {
    fn from(problem: &Problem) -> Self {
        let kind = match &problem.kind {
            ProblemKind::Closed {
                to,
                ports,
                found,
                instead,
            } => Kind::Closed(v1::ClosedPorts {
                to: Some(to.into()),
                ports: ports
                    .iter()
                    .map(|&(first, last)| v1::PortRange {
                        first: first.into(),
                        last: last.into(),
                    })
                    .collect(),
                found: v1::Closed::from(*found).into(),
                instead: instead.unwrap_or(0).into(),
            }),
            ProblemKind::CutOff { managers, port } => Kind::CutOff(v1::CutOff {
                managers: messages(managers),
                port: (*port).into(),
            }),
            &ProblemKind::Clock { ahead_ms } => Kind::Clock(v1::ClockProblem { ahead_ms }),
            ProblemKind::Disk {
                user,
                path,
                free_bytes,
                total_bytes,
            } => Kind::Disk(v1::DiskProblem {
                user: v1::DiskUser::from(*user).into(),
                path: path.clone(),
                free_bytes: *free_bytes,
                total_bytes: *total_bytes,
            }),
            ProblemKind::Engine { reason } => Kind::Engine(v1::EngineProblem {
                reason: reason.clone(),
            }),
            ProblemKind::Descriptors {
                process,
                open,
                limit,
            } => Kind::Descriptors(v1::DescriptorProblem {
                process: process.clone(),
                open: *open,
                limit: *limit,
            }),
            ProblemKind::Outdated { version, feature } => Kind::Outdated(v1::OutdatedProblem {
                version: version.clone(),
                feature: feature.clone(),
            }),
            ProblemKind::Silent => Kind::Silent(v1::SilentProblem {}),
            ProblemKind::State => Kind::State(v1::StateProblem {}),
            ProblemKind::Impaired(impairment) => Kind::Impaired(impairment.into()),
        };
        Self {
            since_ms: problem.since.0,
            kind: Some(kind),
        }
    }
}

impl TryFrom<v1::Problem> for Problem {
    type Error = Malformed;

    fn try_from(message: v1::Problem) -> Result<Self> {
        let kind = match message.kind.ok_or_else(|| malformed("kind", "missing"))? {
            Kind::Closed(closed) => ProblemKind::Closed {
                to: required("to", closed.to)?,
                ports: closed
                    .ports
                    .iter()
                    .map(|range| Ok((port("first", range.first)?, port("last", range.last)?)))
                    .collect::<Result<_>>()?,
                found: enumeration::<v1::Closed, _>("found", closed.found)?,
                instead: match port("instead", closed.instead)? {
                    0 => None,
                    port => Some(port),
                },
            },
            Kind::CutOff(cut) => ProblemKind::CutOff {
                managers: list("managers", cut.managers)?,
                port: port("port", cut.port)?,
            },
            Kind::Clock(clock) => ProblemKind::Clock {
                ahead_ms: clock.ahead_ms,
            },
            Kind::Disk(disk) => ProblemKind::Disk {
                user: enumeration::<v1::DiskUser, _>("user", disk.user)?,
                path: disk.path,
                free_bytes: disk.free_bytes,
                total_bytes: disk.total_bytes,
            },
            Kind::Engine(engine) => ProblemKind::Engine {
                reason: engine.reason,
            },
            Kind::Descriptors(used) => ProblemKind::Descriptors {
                process: used.process,
                open: used.open,
                limit: used.limit,
            },
            Kind::Outdated(outdated) => ProblemKind::Outdated {
                version: outdated.version,
                feature: outdated.feature,
            },
            Kind::Silent(v1::SilentProblem {}) => ProblemKind::Silent,
            Kind::State(v1::StateProblem {}) => ProblemKind::State,
            Kind::Impaired(impairment) => ProblemKind::Impaired(impairment.into()),
        };
        Ok(Self {
            since: Timestamp(message.since_ms),
            kind,
        })
    }
}

impl From<&Impairment> for v1::Impairment {
    fn from(impairment: &Impairment) -> Self {
        Self {
            duty: impairment.duty.clone(),
            failure: impairment.failure.clone(),
            reason: impairment.reason.clone(),
            remedy: impairment.remedy.clone(),
        }
    }
}

impl From<v1::Impairment> for Impairment {
    fn from(message: v1::Impairment) -> Self {
        Self {
            duty: message.duty,
            failure: message.failure,
            reason: message.reason,
            remedy: message.remedy,
        }
    }
}

impl From<&NodeProblem> for v1::NodeProblem {
    fn from(found: &NodeProblem) -> Self {
        Self {
            at: Some((&found.at).into()),
            problem: Some((&found.problem).into()),
        }
    }
}

impl TryFrom<v1::NodeProblem> for NodeProblem {
    type Error = Malformed;

    fn try_from(message: v1::NodeProblem) -> Result<Self> {
        Ok(Self {
            at: required("at", message.at)?,
            problem: required("problem", message.problem)?,
        })
    }
}

impl From<&Peer> for v1::NodePeer {
    fn from(peer: &Peer) -> Self {
        Self {
            place: Some((&peer.place).into()),
            probe_port: peer.probe_port.into(),
            relay_port: peer.relay_port.into(),
            is_silent: peer.is_silent,
            manager_address: peer.manager.map(|at| at.to_string()).unwrap_or_default(),
        }
    }
}

impl TryFrom<v1::NodePeer> for Peer {
    type Error = Malformed;

    fn try_from(message: v1::NodePeer) -> Result<Self> {
        let manager = match message.manager_address.as_str() {
            "" => None,
            text => Some(address("manager_address", text)?),
        };
        Ok(Self {
            place: required("place", message.place)?,
            probe_port: port("probe_port", message.probe_port)?,
            relay_port: port("relay_port", message.relay_port)?,
            is_silent: message.is_silent,
            manager,
        })
    }
}

impl From<&Observation> for v1::Observation {
    fn from(observation: &Observation) -> Self {
        let failing = observation.failing.iter().map(|failing| v1::FailingPort {
            node_id: failing.node.to_string(),
            port: v1::ProbedPort::from(failing.port).into(),
            found: v1::Closed::from(failing.found).into(),
            lasting_ms: u64::try_from(failing.lasting.as_millis()).unwrap_or(u64::MAX),
        });
        let disks = observation.disks.iter().map(|disk| v1::DiskSpace {
            user: v1::DiskUser::from(disk.user).into(),
            path: disk.path.clone(),
            free_bytes: disk.free_bytes,
            total_bytes: disk.total_bytes,
        });
        let descriptors = observation
            .descriptors
            .iter()
            .map(|used| v1::DescriptorUse {
                process: used.process.clone(),
                open: used.open,
                limit: used.limit,
            });
        Self {
            failing: failing.collect(),
            tried: observation.tried.as_ref().map(|all| v1::TriedNodes {
                node_ids: all.iter().map(ToString::to_string).collect(),
            }),
            disks: disks.collect(),
            descriptors: descriptors.collect(),
            engine: observation.engine.clone(),
            impairments: messages(&observation.impairments),
        }
    }
}

impl TryFrom<v1::FailingPort> for Failing {
    type Error = Malformed;

    fn try_from(message: v1::FailingPort) -> Result<Self> {
        Ok(Self {
            node: id("node_id", &message.node_id, NodeId::parse)?,
            port: enumeration::<v1::ProbedPort, _>("port", message.port)?,
            found: enumeration::<v1::Closed, _>("found", message.found)?,
            lasting: Duration::from_millis(message.lasting_ms),
        })
    }
}

impl TryFrom<v1::DiskSpace> for DiskSpace {
    type Error = Malformed;

    fn try_from(message: v1::DiskSpace) -> Result<Self> {
        Ok(Self {
            user: enumeration::<v1::DiskUser, _>("user", message.user)?,
            path: message.path,
            free_bytes: message.free_bytes,
            total_bytes: message.total_bytes,
        })
    }
}

impl From<v1::DescriptorUse> for DescriptorUse {
    fn from(message: v1::DescriptorUse) -> Self {
        Self {
            process: message.process,
            open: message.open,
            limit: message.limit,
        }
    }
}
