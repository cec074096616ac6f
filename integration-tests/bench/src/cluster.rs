//! Compares swarmlet with Docker Swarm on the same three hosts, with the same engines and the same commands.
//!
//! The results come from the engines and from the replies to commands, not from the systems' own reports. See
//! `cluster/method.md`.

mod backups;
mod deploy;
mod engine;
mod images;
mod moves;
mod scaling;
mod story;
mod system;

use anyhow::Result;
use clap::Args;
use swarmlet_integration_tests::{Hosts, Image};

use crate::{peers, report::Subject, session::Session};

const SUBJECT: Subject = Subject {
    name: "cluster",
    title: "swarmlet compared with Docker Swarm",
    method: include_str!("cluster/method.md"),
};

/// Measurements that need much time or space, and so run only on request.
#[derive(Args)]
pub(crate) struct Instead {
    /// Instead, compare the move of a volume with `tar | tar`, and write moves.md. The volume has so many files of 20 kB.
    #[arg(long, value_name = "FILES", num_args = 0..=1, default_missing_value = "100000")]
    moves: Option<usize>,
    /// Instead, compare the deployment of a changed line with `docker save | ssh`, and write images.md. Then deploy an image
    /// of so many megabytes; the engines need five times as much memory.
    #[arg(long, value_name = "MB", num_args = 0..=1, default_missing_value = "2000", conflicts_with = "moves")]
    images: Option<u64>,
    /// Instead, measure live backups of so many files of 20 kB, and of ten times as many, and write backups.md.
    #[arg(long, value_name = "FILES", num_args = 0..=1, default_missing_value = "100000", conflicts_with_all = ["moves", "images"])]
    backups: Option<usize>,
    /// Instead, measure the phases of `stack deploy --build` for a changed line, and write deploy.md.
    #[arg(long, conflicts_with_all = ["moves", "images", "backups"])]
    deploy: bool,
}

impl Instead {
    pub(crate) fn subject(&self) -> Subject {
        match (self.moves, self.images) {
            (Some(_), _) => moves::SUBJECT,
            (_, Some(_)) => images::SUBJECT,
            _ if self.backups.is_some() => backups::SUBJECT,
            _ if self.deploy => deploy::SUBJECT,
            (None, None) => SUBJECT,
        }
    }
}

pub(crate) fn measure(session: &mut Session, instead: &Instead) -> Result<()> {
    if let Some(files) = instead.moves {
        let hosts = start(session, 3)?;
        return moves::measure(session, &hosts, files);
    }
    if let Some(files) = instead.backups {
        let hosts = start(session, 2)?;
        return backups::measure(session, &hosts, files);
    }
    if let Some(large) = instead.images {
        let hosts = start(session, 4)?;
        return images::measure(session, &hosts, large);
    }
    if instead.deploy {
        let hosts = start(session, 4)?;
        return deploy::measure(session, &hosts);
    }
    session.part(scaling::TABLE, |session| {
        let hosts = start(session, 3)?;
        scaling::measure(session, &hosts)
    });
    session.part(story::TABLE, story::measure);
    Ok(())
}

fn start(session: &mut Session, count: u8) -> Result<Hosts> {
    let hosts = Hosts::start(count, &Image::whoami()?)?;
    session.uses(peers::engine_version(&hosts[0])?);
    Ok(hosts)
}
