//! Reads an image blob by blob, so that layers can stay in the engine until they are wanted.

use std::fs::File;
use std::mem::take;

use super::{Descriptor, ImageError, Layer, Manifest, Saved};

impl Saved {
    /// Reads all of an image but its layers into the empty file `spool`. `fetch` adds those of some blobs that the engine
    /// has.
    pub(crate) fn describe<E: From<ImageError>>(
        spool: File,
        root: Descriptor,
        fetch: impl Fn(&mut Self, &[Descriptor]) -> Result<(), E>,
    ) -> Result<Self, E> {
        let mut saved = Self::new(spool);
        saved.root = root.path();
        let (mut lists, mut configs) = (vec![root], Vec::new());
        // Each list is verified against its digest, so none leads to itself.
        while !(lists.is_empty() && configs.is_empty()) {
            fetch(&mut saved, &[lists.clone(), take(&mut configs)].concat())?;
            for list in take(&mut lists) {
                if let Some(found) = saved.json::<Manifest>(&list.path())? {
                    lists.extend(found.manifests.into_iter().flatten());
                    configs.extend(found.config);
                    let layers = found.layers.into_iter().flatten();
                    saved.unread.extend(layers.map(|one| (one.path(), one)));
                }
            }
        }
        Ok(saved)
    }

    /// Those of the layers that [`Self::describe`] has left in the engine, each once.
    pub(crate) fn take_unread<'a>(
        &mut self,
        layers: impl Iterator<Item = &'a Layer>,
    ) -> Vec<Descriptor> {
        let unread = layers.filter_map(|layer| self.unread.remove(&layer.path));
        unread.collect()
    }
}
