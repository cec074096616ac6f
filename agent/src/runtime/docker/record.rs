//! The record of the images that this node has brought into its engine. No other image is ever removed.
//!
//! An image has no place for such a mark: a label would change its digest, and every tag is visible to users.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::{fs, io};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use swarmlet_proto::durable::{self, Unreadable};

use crate::runtime::Scope;

/// Orders the changes. A thread that writes continues when its caller is dropped, so the thread holds the lock.
static WRITER: Mutex<()> = Mutex::new(());

/// The images by their identifiers in the engine.
pub(super) type Record = BTreeMap<String, Brought>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Brought {
    /// The names under which the node has pulled or loaded it.
    pub(super) names: BTreeSet<String>,
    /// How tasks have asked for it. Such a name may be a user's.
    pub(super) references: BTreeSet<String>,
    /// The lengths of the blobs of a loaded image, by their digests. The manifest of a later load needs them.
    pub(super) sizes: BTreeMap<String, u64>,
    /// When a load began of which the node has not seen the end, in milliseconds since 1970.
    #[serde(default)]
    pub(super) loading_since_ms: Option<u64>,
}

impl Brought {
    pub(super) fn new(name: &str, reference: &str) -> Self {
        Self {
            names: [name.to_owned()].into(),
            references: [reference.to_owned()].into(),
            ..Self::default()
        }
    }
}

pub(super) async fn read(scope: &Scope) -> Record {
    change(scope, |_| {}).await
}

/// Changes the record on the disk, and returns it. A failure only leaves images in the engine, so it fails no task.
pub(super) async fn change(
    scope: &Scope,
    edit: impl FnOnce(&mut Record) + Send + 'static,
) -> Record {
    change_file(scope, "images", edit).await
}

/// Changes one of the node's files about images, and returns its content. A missing file has the default value.
pub(super) async fn change_file<T>(
    scope: &Scope,
    name: &str,
    edit: impl FnOnce(&mut T) + Send + 'static,
) -> T
where
    T: Clone + Default + PartialEq + Serialize + DeserializeOwned + Send + 'static,
{
    let (directory, path) = (scope.dir.clone(), scope.dir.join(name));
    let changing = tokio::task::spawn_blocking(move || {
        let _only = WRITER.lock().unwrap_or_else(PoisonError::into_inner);
        let before: T = load(&path)?;
        let mut record = before.clone();
        edit(&mut record);
        if record != before {
            fs::create_dir_all(directory)?;
            durable::replace_with_digest(&path, &serde_json::to_vec(&record)?)?;
        }
        io::Result::Ok(record)
    });
    let changed = changing.await.unwrap_or_else(|error| Err(error.into()));
    changed.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot use the record of this node's images");
        T::default()
    })
}

pub(super) fn load<T: Default + DeserializeOwned>(path: &Path) -> io::Result<T> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(T::default()),
        bytes => bytes?,
    };
    let reason = match durable::verify(&bytes).map(serde_json::from_slice) {
        Ok(Ok(record)) => return Ok(record),
        Ok(Err(error)) => error.to_string(),
        Err(Unreadable::Damaged(reason)) => reason,
        Err(Unreadable::Newer(error)) => return Err(io::Error::other(error)),
    };
    tracing::warn!(path = %path.display(), reason, "a saved file is damaged: the images that it lists stay in the engine");
    fs::rename(path, path.with_extension("damaged"))?;
    Ok(T::default())
}
