//! Finds the blobs of an image that the cluster lacks, and gets them out of the engine.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor, Read};
use std::sync::Arc;

use swarmlet_core::model::{Digest, ImageContent, Platform};
use swarmlet_proto::blobs::{Offer, Source};
use tokio::task::spawn_blocking;

use crate::docker::{Docker, DockerError, failed};
use crate::saved::{Descriptor, Image, ImageError, Layer, Saved};
use crate::wrapper;

/// An image that is ready to be sent.
pub struct Export {
    /// Its variants for the wanted platforms.
    pub content: ImageContent,
    /// The blobs that the cluster lacks.
    pub offers: Vec<Offer>,
    /// The contents of these blobs.
    pub source: Arc<dyn Source>,
}

#[derive(Default)]
struct Contents {
    saved: Option<Saved>,
    configs: BTreeMap<Digest, Vec<u8>>,
    layers: BTreeMap<Digest, Layer>,
}

/// Reads the variants of an image that run on any of the `machines`. `missing` returns the blobs that the cluster lacks,
/// and `count` gets the number of bytes that the engine has written so far.
///
/// # Errors
/// The engine has no such variant or cannot export it, or `missing` has failed.
pub async fn export<F>(
    docker: &Docker,
    name: &str,
    machines: &[Platform],
    missing: impl Fn(Vec<Digest>) -> F,
    count: impl Fn(u64) + Send + 'static,
) -> Result<Export, DockerError>
where
    F: Future<Output = Result<Vec<Digest>, String>>,
{
    let inspected = docker.inspect(name).await?;
    let mut known = inspected.layers();
    let variant = inspected.variant();
    if let Some(variant) = &variant {
        // The classic store has one platform for each name, so the export would be in vain.
        fitting(vec![variant], |one| &one.platform, machines)?;
        known.push(variant.config);
    }
    let lacking = missing(known.clone()).await.map_err(failed)?;
    if let Some(variant) = variant.filter(|_| lacking.is_empty()) {
        return Ok(Export {
            content: ImageContent {
                variants: vec![variant],
            },
            offers: Vec::new(),
            source: Arc::new(Contents::default()),
        });
    }
    let stored = inspected
        .layers()
        .into_iter()
        .filter(|one| !lacking.contains(one));
    let stored: BTreeSet<String> = stored
        .map(|one| format!("blobs/sha256/{}", one.hex()))
        .collect();
    let (own, name) = (docker.clone(), name.to_owned());
    let root = inspected.descriptor;
    let saved = spawn_blocking(move || (read(&own, &name, root, &stored, &count), count));
    let (saved, count) = saved.await.map_err(failed)?;
    let mut saved = saved?;
    let images = fitting(saved.images()?, |one| &one.platform, machines)?;
    let content = ImageContent {
        variants: images.iter().map(Image::variant).collect(),
    };
    let lacking = missing(content.blobs().collect()).await.map_err(failed)?;
    let layers = images.iter().flat_map(|image| &image.layers);
    let unread = saved.take_unread(layers.filter(|layer| lacking.contains(&layer.diff_id)));
    let docker = docker.clone();
    let export = spawn_blocking(move || {
        wrapper::fetch(&mut saved, &docker, &unread, count)?;
        Ok(offer(saved, images, &lacking)?)
    });
    export.await.map_err(failed)?
}

/// Reads the image without layers if the engine names its `root`, and otherwise without the paths in `stored`. This blocks.
fn read(
    docker: &Docker,
    name: &str,
    root: Option<Descriptor>,
    stored: &BTreeSet<String>,
    count: impl Fn(u64),
) -> Result<Saved, DockerError> {
    if let Some(root) = root {
        let fetch =
            |saved: &mut Saved, blobs: &[Descriptor]| wrapper::fetch(saved, docker, blobs, |_| {});
        match Saved::describe(docker.temporary_file()?, root, fetch) {
            // A policy of the engine may forbid loads.
            Err(DockerError::Failed(_)) => {}
            // An engine may leave the blobs out of such an export.
            Ok(saved) if saved.images().is_err() => {}
            described => return described,
        }
    }
    let mut saved = Saved::new(docker.temporary_file()?);
    docker.save(name, &mut saved, |path| stored.contains(path), count)?;
    Ok(saved)
}

/// The first item of each platform that one of the machines runs.
fn fitting<T>(
    items: Vec<T>,
    platform: impl Fn(&T) -> &Platform,
    machines: &[Platform],
) -> Result<Vec<T>, DockerError> {
    let listed = |names: BTreeSet<String>| Vec::from_iter(names).join(", ");
    let found = listed(items.iter().map(|one| platform(one).to_string()).collect());
    let mut fitting: Vec<T> = Vec::new();
    for item in items {
        let runs = machines.iter().any(|one| platform(&item).runs_on(one));
        if runs && !fitting.iter().any(|one| platform(one) == platform(&item)) {
            fitting.push(item);
        }
    }
    if fitting.is_empty() {
        let wanted = listed(machines.iter().map(ToString::to_string).collect());
        return Err(DockerError::Platform { found, wanted });
    }
    Ok(fitting)
}

/// Leaves out a platform whose layers are neither in the archive nor in the cluster, if another one remains. This blocks.
fn offer(saved: Saved, mut images: Vec<Image>, lacking: &[Digest]) -> Result<Export, ImageError> {
    let is_lacking = |layer: &&Layer| lacking.contains(&layer.diff_id);
    let is_complete = |image: &Image| {
        image
            .layers
            .iter()
            .filter(is_lacking)
            .all(|one| saved.has(one))
    };
    if images.iter().any(is_complete) {
        images.retain(is_complete);
    }
    let variants = images.iter().map(Image::variant).collect();
    let (mut contents, mut offers) = (Contents::default(), Vec::new());
    for image in images {
        for layer in image.layers.iter().filter(is_lacking) {
            if contents
                .layers
                .insert(layer.diff_id, layer.clone())
                .is_none()
            {
                let (digest, bytes) = (layer.diff_id, saved.length(layer)?);
                offers.push(Offer { digest, bytes });
            }
        }
        let (digest, bytes) = (image.variant().config, image.config.len() as u64);
        offers.extend(lacking.contains(&digest).then_some(Offer { digest, bytes }));
        contents.configs.insert(digest, image.config);
    }
    contents.saved = Some(saved);
    Ok(Export {
        content: ImageContent { variants },
        offers,
        source: Arc::new(contents),
    })
}

impl Source for Contents {
    fn open(&self, digest: &Digest) -> io::Result<Box<dyn Read + Send>> {
        if let Some(config) = self.configs.get(digest) {
            return Ok(Box::new(Cursor::new(config.clone())));
        }
        let found = self.saved.as_ref().zip(self.layers.get(digest));
        let (saved, layer) = found.ok_or_else(|| io::Error::other("it was not offered"))?;
        saved.layer(layer).map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::saved::tests::containerd_layout;
    use swarmlet_proto::blobs::digest_of;

    /// The platforms that are exported, and the layers that are offered.
    #[track_caller]
    fn check(machines: &str, lacking: &[&str], expected: &str) {
        let machines = machines.split(' ').map(|arch| Platform {
            os: "linux".to_owned(),
            arch: arch.to_owned(),
        });
        let machines: Vec<Platform> = machines.collect();
        let lacking: Vec<Digest> = lacking.iter().map(|it| digest_of(it.as_bytes())).collect();
        let mut saved = Saved::new(tempfile::tempfile().unwrap());
        saved.append(&containerd_layout()[..], |_| false).unwrap();
        let images = fitting(saved.images().unwrap(), |one| &one.platform, &machines);
        let found = match images.and_then(|images| Ok(offer(saved, images, &lacking)?)) {
            Err(error) => error.to_string(),
            Ok(export) => {
                let platforms = export.content.platforms().into_iter().map(|one| one.arch);
                let layers = export.offers.iter().map(|offer| {
                    let text =
                        io::read_to_string(export.source.open(&offer.digest).unwrap()).unwrap();
                    assert_eq!(text.len() as u64, offer.bytes);
                    text
                });
                platforms.chain(layers).collect::<Vec<_>>().join(" ")
            }
        };
        assert!(found.starts_with(expected), "{found}");
    }

    #[test]
    fn only_what_the_cluster_needs_must_be_in_the_archive() {
        check("amd64", &["base", "app"], "amd64 base app");
        check("amd64 arm64", &["app"], "amd64 arm64 app");
        check("amd64 arm64", &["base"], "amd64 base");
        check("arm64", &["base"], "Docker did not export layer");
        check(
            "s390x",
            &[],
            "the image is for linux/amd64, linux/arm64, but linux/s390x is needed",
        );
    }
}
