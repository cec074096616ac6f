//! Says whether the node of this process is in a drill. `core/src/data/drill.rs` has the design.
//!
//! It is global, so that the code which reaches outside the cluster refuses for every caller. An argument could be forgotten.

use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

/// Why a write or a request is refused.
pub const REFUSAL: &str = "this cluster is a drill, which changes nothing outside its hosts";

static CURRENT: AtomicU64 = AtomicU64::new(0);

/// Call it before any part of a node starts, with a number that tells its drill from others.
pub fn set(drill: Option<NonZeroU64>) {
    CURRENT.store(drill.map_or(0, NonZeroU64::get), SeqCst);
}

/// `None` outside a drill.
#[must_use]
pub fn current() -> Option<NonZeroU64> {
    NonZeroU64::new(CURRENT.load(SeqCst))
}
