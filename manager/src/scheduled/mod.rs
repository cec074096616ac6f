//! Scheduled backups. [`swarmlet_core::backup_schedule`] has the design.

mod record;
mod service;

pub(crate) use service::ScheduleService;
