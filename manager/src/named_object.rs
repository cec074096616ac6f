//! Guards an object in a bucket that a user has named as the place of a backup.

use std::io;

use swarmlet_archive::sealed::{self, Key, Subject};
use swarmlet_aws::store::{Store, StoreError};
use swarmlet_core::backup_sets::names_object;
use swarmlet_core::model::Location;

/// Fails if a backup of `subject` must not replace the object, or if that is unknown. Below a prefix, each backup has a new name.
pub(crate) async fn check_replaceable(
    store: &Store,
    given: &Location,
    key: Key,
    subject: Subject,
) -> Result<(), StoreError> {
    if !names_object(given) {
        return Ok(());
    }
    let present = match store.get(given).await {
        Ok(download) => download.blocking(),
        Err(StoreError::Missing(_)) => return Ok(()),
        // Without that permission, S3 also denies the reading of a missing object.
        Err(StoreError::Denied(text)) => {
            return Err(StoreError::Denied(format!(
                "{text}; to check what the backup would replace, also allow s3:ListBucket, or specify a prefix"
            )));
        }
        Err(error) => return Err(error),
    };
    let check = move || sealed::check_replaceable(present, &key, &subject);
    let checked = tokio::task::spawn_blocking(check).await;
    checked
        .unwrap_or_else(|error| Err(io::Error::other(error)))
        .map_err(|error| StoreError::Failed(format!("cannot write {given}: {error}")))
}
