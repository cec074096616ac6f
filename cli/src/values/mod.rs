//! Parsers for the values of flags. Values that Compose files have, too, are parsed by the same functions.

mod csv;
mod environment;
mod file;
mod gpus;
mod lifetime;
mod moment;
mod mount;
mod network;
mod placement;
mod port;
mod since;
mod span;

pub(crate) use environment::{env_file, env_variable, key_value};
pub(crate) use file::file_reference;
pub(crate) use gpus::{Gpus, gpus};
pub(crate) use lifetime::{lifetime, shown_lifetime};
pub(crate) use moment::{Tail, moment, tail};
pub(crate) use mount::mount;
pub(crate) use network::{address_pool, attachment};
pub(crate) use placement::{generic_resource, platform};
#[cfg(test)]
pub(crate) use port::port;
pub(crate) use port::{Ports, ports, publish_help};
pub(crate) use since::{Since, since};
pub(crate) use span::shown_duration;
pub(crate) use swarmlet_compose::{duration, nano_cpus, proxy_protocol, size as memory};
