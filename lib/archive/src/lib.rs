//! The formats in which data leaves a node: [`tree`] turns a directory into a tar stream and back, and [`sealed`]
//! compresses and encrypts any stream as a backup. [`content`] packs a directory of a Compose file, and
//! [`program`] a Linux program for an image.
//!
//! Everything here blocks, so async callers use `spawn_blocking`. The crate knows nothing about clusters or engines.

pub mod content;
pub mod elf;
pub mod program;
pub mod sealed;
#[cfg(target_os = "linux")]
pub mod tree;
mod write_ahead;

pub use write_ahead::write_ahead;
