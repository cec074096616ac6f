//! Translates Compose files into service specifications.
//!
//! Start with [`stack`]: it reads the files of a [`Source`] and returns a [`Stack`] with the networks and services to
//! create, or all mistakes at once.
//!
//! ```
//! use swarmlet_compose::{Source, stack};
//!
//! let source = Source { directory: "/srv/shop".into(), ..Source::default() };
//! let stack = stack(&source, &|path| match path.to_str() {
//!     Some("/srv/shop/compose.yaml") => Ok(b"services: {web: {image: nginx}}".to_vec().into()),
//!     _ => Err(std::io::ErrorKind::NotFound.into()),
//! })?;
//! assert_eq!(stack.services[0].spec.name, "shop_web");
//! # Ok::<(), swarmlet_compose::Errors>(())
//! ```
//!
//! Where Compose and `docker stack deploy` differ, Compose counts. This crate reads no file, variable or clock by
//! itself, and it does not know the cluster.
//!
//! `sources` finds the files, `yaml` reads each file into a tree with positions, `variables` replaces the variables, and `merge` merges the files.
//! Then `service` translates each key of a service, with a module for each larger section. `settings` reads the keys
//! of the table of settings.
//!
//! Each key is translated, or reported with its position: as an error, or as a warning if the key can be ignored.
//! `tests/corpus` contains a file for each case, with the expected result.

mod backup;
mod definitions;
mod deploy;
mod dotenv;
mod environment;
mod extensions;
mod files;
mod gpus;
mod health;
mod item;
mod merge;
mod message;
mod mounts;
mod networks;
mod options;
mod order;
mod paths;
mod ports;
mod project;
mod service;
mod settings;
mod sources;
mod values;
mod variables;
mod yaml;

pub use message::{Errors, Message, Position};
pub use paths::Found;
pub use project::{Service, Stack, name, stack};
pub use sources::{ReadFile, Source};
pub use swarmlet_core::model::{NAMESPACE_LABEL, is_of};
pub use values::{duration, nano_cpus, permissions, proxy_protocol, setting, size, words};
