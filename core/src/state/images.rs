//! The stored images and blobs in the state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::State;
use crate::model::{Blob, Digest, StackChange, StoredImage, TaskSpec};

/// Behind one pointer, because there can be thousands of blobs and most log entries change none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ImageStore {
    /// By reference.
    pub(crate) images: BTreeMap<String, Arc<StoredImage>>,
    pub(crate) blobs: BTreeMap<Digest, Arc<Blob>>,
}

impl State {
    /// Adds the images and blobs of a snapshot.
    #[must_use]
    pub fn with_images(mut self, images: Vec<StoredImage>, blobs: Vec<Blob>) -> Self {
        let (images, blobs) = (images.into_iter(), blobs.into_iter());
        self.image_store = Arc::new(ImageStore {
            images: images.map(|it| (it.reference(), Arc::new(it))).collect(),
            blobs: blobs.map(|it| (it.digest, Arc::new(it))).collect(),
        });
        self
    }

    /// All versions of stored images, ordered by reference.
    pub fn images(&self) -> impl Iterator<Item = &StoredImage> {
        self.image_store.images.values().map(AsRef::as_ref)
    }

    /// Finds a version by its [reference](StoredImage::reference).
    #[must_use]
    pub fn image(&self, reference: &str) -> Option<&StoredImage> {
        self.image_store.images.get(reference).map(AsRef::as_ref)
    }

    /// Finds the version that has a [name](StoredImage::name) now.
    #[must_use]
    pub fn image_named(&self, name: &str) -> Option<&StoredImage> {
        self.images()
            .find(|image| image.name == name && image.replaced_at.is_none())
    }

    /// All blobs, ordered by digest.
    pub fn blobs(&self) -> impl Iterator<Item = &Blob> {
        self.image_store.blobs.values().map(AsRef::as_ref)
    }

    /// Finds a blob.
    #[must_use]
    pub fn blob(&self, digest: &Digest) -> Option<&Blob> {
        self.image_store.blobs.get(digest).map(AsRef::as_ref)
    }

    /// Every specification that runs, or can run again without a new deployment: those of services, previous ones, those
    /// of kept and of staged deployments, and those of tasks. Many are repeated.
    pub fn kept_specs(&self) -> impl Iterator<Item = &TaskSpec> {
        let services = self.services();
        let services = services.flat_map(|it| [Some(&it.spec), it.previous_spec.as_deref()]);
        let deployed = self.deployments();
        let deployed = deployed.flat_map(|it| it.services.iter().chain(&it.others));
        let staged = self.all_staged().flat_map(|it| &it.changes);
        let staged = staged.filter_map(|change| match change {
            StackChange::PutService { spec, .. } => Some(&**spec),
            _ => None,
        });
        let specs = services.flatten().chain(deployed).chain(staged);
        // The others have the specification of their service.
        let outdated = self.tasks().filter(|task| {
            let service = self.service(&task.service);
            (task.is_live() || task.is_member())
                && !service.is_some_and(|it| it.spec.task.is_same(&task.spec))
        });
        let archives = self
            .backup_schedule()
            .into_iter()
            .flat_map(|schedule| &schedule.wal);
        specs
            .map(|spec| &*spec.task)
            .chain(archives.flat_map(|status| &status.images))
            .chain(outdated.map(|task| &*task.spec))
    }

    /// The references of the stored images that a [kept specification](Self::kept_specs) pins.
    #[must_use]
    pub fn pinned_images(&self) -> BTreeSet<&str> {
        let containers = self.kept_specs().flat_map(|spec| &spec.containers);
        let stored = containers.filter(|it| it.stored_image.is_some());
        stored.map(|it| it.image.as_str()).collect()
    }

    /// The blobs of all stored images and of all [kept specifications](Self::kept_specs).
    #[must_use]
    pub fn needed_blobs(&self) -> BTreeSet<Digest> {
        let of_images = self.images().flat_map(|image| image.content.blobs());
        let of_specs = self.kept_specs().flat_map(TaskSpec::blobs);
        of_images.chain(of_specs).collect()
    }
}
