//! Builds images with the `docker` command, and reads them from its engine. The command line uses this on the user's
//! computer, and the agent for `--build-on`. The crate knows neither Compose files nor where an image goes.
//!
//! ```text
//! docker build ─→ docker image inspect ─→ docker save ─→ temporary file ─→ the blobs that the cluster lacks
//!                          └─ the cluster has all blobs: done
//! ```
//!
//! Start with [`export`]. [`Docker`] runs the commands, `saved` reads the archives of both image stores, and [`context`]
//! packs a directory for another machine.
//!
//! # Invariants
//!
//! - An image is identified by the digests of its configurations and the diff IDs of its layers. They are the same in
//!   both stores, and a build that uses only its cache repeats them.
//! - A layer that the cluster has is neither hashed nor compressed. The containerd store does not even export it.
//! - Temporary files have no names, so a killed process leaves none. Only an unpacked context is a directory.
//! - No secret of a build is in the arguments of a process.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | no `docker`, or no engine | an error before anything is built |
//! | the build fails | an error with its last lines |
//! | another build takes the name of the image | none: each build is read by a name that only it has |
//! | the machine loses power after a build | none: its disk was synced, because a node uses the image that its engine has built |
//! | the image is for another platform | an error before anything is sent |
//! | the engine leaves a layer out | an error, unless the cluster has this layer or another platform is complete |
//! | the archive is cut off or damaged | an error. A layer is verified while it is sent, and the cluster stores no wrong one. |
//! | the directory for temporary files is full | an error that names `TMPDIR` |

pub mod context;
mod docker;
mod export;
mod ignore;
mod saved;
mod sync;
mod wrapper;

pub use docker::{Docker, DockerError, ENGINE_BUILDER, Job, NO_CACHE_EXPORT};
pub use export::{Export, export};
pub use saved::ImageError;
pub use sync::sync_disks;
