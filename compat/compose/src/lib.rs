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
//! Where Compose and `docker stack deploy` differ, Compose counts. This crate reads no file, variable or clock other
//! than those that it is given. Of the cluster it knows only what [`stack_in`] gets, for the names of volumes and for guards.
//!
//! `sources` finds the files, and `yaml` reads each file into a tree with positions. `documents` makes one tree of them,
//! with `variables` and `merge`. Then `service` translates each key of a service, with a module for each larger section.
//! `settings` reads the keys of the table of settings. `limits` bounds the time and the memory of all this.
//!
//! Each key is translated, or reported with its position: as an error, as a warning if the user should act, or as a note.
//! Keys whose loss no program notices, such as `version`, are skipped.
//! `tests/corpus` contains a file for each case, with the expected result. `tests/answers` has the answers of Compose
//! for env files, variables and merges.

mod addresses;
mod backup;
mod blame;
mod build;
mod container_names;
mod definitions;
mod deploy;
mod documents;
mod dotenv;
mod encoding;
mod environment;
mod extensions;
mod files;
mod gaps;
mod gpus;
mod health;
mod homes;
mod item;
mod jobs;
mod large_paths;
mod limits;
mod local_mounts;
mod merge;
mod message;
mod mount_list;
mod mount_syntax;
mod mounts;
mod networks;
mod notes;
mod options;
mod order;
mod paths;
mod ports;
mod pre_start;
mod primary;
mod project;
mod room;
mod service;
mod settings;
mod sidecars;
mod sources;
mod spelling;
mod stale;
mod unsupported;
mod values;
mod variables;
mod volume_names;
mod yaml;

pub use build::{Build, BuildContext, BuildSecret};
pub use encoding::text_of;
pub use large_paths::LargePath;
pub use message::{Errors, Message, Position};
pub use paths::{Access, Found};
pub use ports::ranges as port_ranges;
pub use project::{
    Service, Stack, check, name, profile_of, service_name, stack, stack_in, volume_of,
};
pub use sources::{ReadFile, Source};
pub use swarmlet_core::model::{NAMESPACE_LABEL, is_of};
pub use values::{
    duration, nano_cpus, permissions, proxy_protocol, route_option, setting, size, words,
};
pub use volume_names::Deployed;
