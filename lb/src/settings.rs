//! The settings that can change while a balancer runs, without interrupting connections.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::sources::SourceLimits;

/// Limits and the access log. `None` selects the default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// Maximum number of client connections; more wait in the kernel's queue. `None`: as
    /// many as the limit of open files allows.
    pub max_connections: Option<usize>,
    /// Maximum number of bytes that one side has sent and the other has not taken, over
    /// all connections. Above this limit, the connections that hold the most are reset.
    /// `None`: [`Settings::default_max_buffered`].
    pub max_buffered: Option<usize>,
    /// Limits for each source. Connections that existed before a limit was set are not
    /// counted.
    pub per_source: SourceLimits,
    /// How long connections may be silent.
    pub silence: SilenceLimits,
    /// Destination of the access log; `None` disables it.
    pub access_log: Option<AccessLog>,
}

/// Destination and format of the access log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccessLog {
    /// The file to append to. If the file is moved away, it is created again within a
    /// second, so that logs can be rotated. `-` is standard output.
    pub path: PathBuf,
    /// Format of a record.
    #[serde(default)]
    pub format: Format,
}

/// Format of a record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    /// `name=value` pairs, separated by spaces.
    #[default]
    Line,
    /// A JSON object.
    Json,
}

/// Silence after which a connection is reset although both peers are alive. `None`: never.
/// TCP keepalive detects dead peers regardless of these limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SilenceLimits {
    /// For connections that one side has closed.
    pub half_closed_ms: Option<u64>,
    /// For all connections.
    pub idle_ms: Option<u64>,
}

impl Settings {
    /// The default of [`Settings::max_buffered`]: 256 MiB, enough for 16,384 slow readers with 16 KiB each. A small host
    /// gives a quarter of its memory.
    #[must_use]
    pub fn default_max_buffered() -> usize {
        const USUAL: usize = 256 << 20;
        #[cfg(target_os = "linux")]
        return {
            let system = rustix::system::sysinfo();
            USUAL.min(system.totalram as usize / 4 * system.mem_unit as usize)
        };
        #[cfg(not(target_os = "linux"))]
        USUAL
    }

    pub(crate) fn buffered(&self) -> usize {
        self.max_buffered.unwrap_or_else(Self::default_max_buffered)
    }
}

/// The current settings, with defaults filled in.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InForce {
    /// Maximum number of client connections.
    pub max_connections: u64,
    /// Maximum number of held bytes, over all connections.
    pub max_buffered: u64,
    /// Limits for each source.
    pub per_source: SourceLimits,
    /// How long connections may be silent.
    pub silence: SilenceLimits,
    /// The access log, if enabled.
    pub access_log: Option<AccessLogState>,
}

/// The state of the access log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessLogState {
    /// The file.
    pub path: PathBuf,
    /// Format of a record.
    pub format: Format,
    /// Why the log cannot be written at present. The balancer retries every second.
    pub error: Option<String>,
}
