//! Blobs: their format on disks and in streams, and the client that pushes them. `core/src/data/images/mod.rs` has the design.
//!
//! To push an image: optionally ask what is [`missing`], [`send`] the blobs, and [`register`] the image. A directory needs
//! only [`send`].

mod format;
mod push;

pub use format::{Chunker, Decoder, Verifier, digest_of, encode, is_damage, skip_chunks};
pub use push::{
    Offer, PATIENCE, Progress, PushError, Registered, Sent, Source, missing, register, send,
};
