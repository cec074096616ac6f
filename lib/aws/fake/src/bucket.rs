//! The content of a bucket, and the faults that a test has prepared.

use std::collections::BTreeMap;

use crate::account::REGION;

/// A bucket of S3.
#[derive(Debug)]
pub struct Bucket {
    /// Requests that are signed for another region are redirected.
    pub region: &'static str,
    /// By their keys.
    pub objects: BTreeMap<String, Vec<u8>>,
    /// Each happens once, to the next operation with this name, such as `UploadPart`.
    pub faults: Vec<(&'static str, Fault)>,
    /// The length of one page of a list.
    pub page_keys: usize,
    /// By their ids.
    pub(crate) uploads: BTreeMap<String, Unfinished>,
    /// The metadata of objects, by their keys.
    pub(crate) marks: BTreeMap<String, String>,
    pub(crate) begun: u64,
}

/// What goes wrong with one operation.
#[derive(Debug, Clone, Copy)]
pub enum Fault {
    /// It has no effect, and gets an error with this status and code. The status may be 200.
    Refuse(u16, &'static str),
    /// It has its effect, but a proxy answers 504.
    LoseAnswer,
}

#[derive(Debug)]
pub(crate) struct Unfinished {
    pub(crate) key: String,
    pub(crate) mark: String,
    pub(crate) parts: BTreeMap<u32, Vec<u8>>,
}

impl Bucket {
    /// The number of uploads that were neither completed nor aborted.
    #[must_use]
    pub fn unfinished(&self) -> usize {
        self.uploads.len()
    }
}

impl Default for Bucket {
    fn default() -> Self {
        Self {
            region: REGION,
            objects: BTreeMap::new(),
            faults: Vec::new(),
            page_keys: 1000,
            uploads: BTreeMap::new(),
            marks: BTreeMap::new(),
            begun: 0,
        }
    }
}
