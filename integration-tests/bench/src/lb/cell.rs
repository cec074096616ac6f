//! The measurements: workloads, and the processors for the processes.

use crate::testbed::{CONGESTION_CONTROL, Route};

/// What the client does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workload {
    /// A new connection for each request.
    Short {
        /// The client closes first, and then the balancer towards the server. The side that
        /// closes first keeps a port in TIME_WAIT.
        client_closes: bool,
    },
    /// Messages of 100 bytes in both directions on 64 connections.
    Keep,
    /// Messages of 100 bytes in both directions on one connection. Their rate shows the latency.
    Single,
    /// Eight downloads.
    Bulk,
    /// Eight downloads whose senders pace their packets with BBR.
    PacedBulk,
    /// 1000 small requests a second during four downloads.
    Mixed,
}

/// The processors for each process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Balancer, client and server share one processor: measures only the cost of the path.
    S,
    /// The balancer has one processor, and the others share another one.
    X,
    /// Two threads of the balancer, without pinning.
    F,
}

/// One measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cell {
    pub(crate) workload: Workload,
    pub(crate) layout: Layout,
    pub(crate) route: Route,
}

/// All measurements, in the order of the report.
pub(crate) fn all() -> Vec<Cell> {
    let server_closes = Workload::Short {
        client_closes: false,
    };
    let client_closes = Workload::Short {
        client_closes: true,
    };
    let on_loopback = |workload, layout| Cell {
        workload,
        layout,
        route: Route::Loopback,
    };
    let across = |workload, layout| Cell {
        workload,
        layout,
        route: Route::Hosts,
    };
    let mut cells = Vec::new();
    for workload in [
        server_closes,
        Workload::Keep,
        Workload::Bulk,
        Workload::PacedBulk,
        Workload::Mixed,
    ] {
        cells.extend([Layout::S, Layout::X, Layout::F].map(|layout| on_loopback(workload, layout)));
        if workload == server_closes {
            cells.push(on_loopback(client_closes, Layout::S));
            cells.extend([Layout::S, Layout::F].map(|layout| across(client_closes, layout)));
        }
    }
    cells.push(on_loopback(Workload::Single, Layout::S));
    cells
}

impl Cell {
    /// For example `short S (client closes first) across hosts`.
    pub(crate) fn name(self) -> String {
        let route = match self.route {
            Route::Loopback => "",
            Route::Hosts => " across hosts",
        };
        let variant = match self.workload {
            Workload::Short {
                client_closes: true,
            } => " (client closes first)",
            _ => "",
        };
        format!("{} {:?}{variant}{route}", self.workload.name(), self.layout)
    }

    pub(crate) fn about(self) -> String {
        let workload = match self.workload {
            Workload::Short {
                client_closes: false,
            } => "One connection per request, 32 at a time; the server closes first.",
            Workload::Short {
                client_closes: true,
            } => "One connection per request, 32 at a time; the client closes first.",
            Workload::Keep => "Messages of 100 bytes in both directions on 64 connections.",
            Workload::Single => "Messages of 100 bytes in both directions on one connection.",
            Workload::Bulk => "Eight downloads.",
            Workload::PacedBulk => "Eight downloads with the congestion control BBR.",
            Workload::Mixed => "1000 requests per second on 16 connections, during four downloads.",
        };
        let layout = match self.layout {
            Layout::S => "The balancer, the client and the server share one core.",
            Layout::X => "The balancer has one core; the client and the server share another.",
            Layout::F => "The balancer has two threads; no process is pinned to a core.",
        };
        format!("{workload} {layout}")
    }
}

impl Layout {
    /// The balancer's processor; `None` for any.
    pub(crate) fn balancer(self) -> Option<usize> {
        match self {
            Self::S => Some(0),
            Self::X => Some(1),
            Self::F => None,
        }
    }

    /// The processor of client and server; `None` for any.
    pub(crate) fn others(self) -> Option<usize> {
        match self {
            Self::S | Self::X => Some(0),
            Self::F => None,
        }
    }

    /// Number of the balancer's threads or processes that forward.
    pub(crate) fn threads(self) -> usize {
        match self {
            Self::S | Self::X => 1,
            Self::F => 2,
        }
    }
}

impl Workload {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Short { .. } => "short",
            Self::Keep => "requests",
            Self::Single => "one connection",
            Self::Bulk => "bulk",
            Self::PacedBulk => "BBR",
            Self::Mixed => "mixed",
        }
    }

    pub(crate) fn congestion_control(self) -> &'static str {
        if self == Self::PacedBulk {
            "bbr"
        } else {
            CONGESTION_CONTROL
        }
    }

    /// Whether the workload moves bulk data, for which balancers have special settings.
    pub(crate) fn has_bulk(self) -> bool {
        matches!(self, Self::Bulk | Self::PacedBulk | Self::Mixed)
    }
}
