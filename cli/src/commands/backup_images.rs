//! The images of a cluster backup: the directory `FILE.images`, next to its file.
//!
//! It has one sealed file for each blob, named by its digest, and one with the names of the images. A repeated or
//! interrupted backup therefore downloads only new blobs, and a restore sends only those that the cluster lacks.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow, ensure};
use prost::Message;
use swarmlet_archive::sealed::{Key, Reader, Subject, write_blob};
use swarmlet_core::images::backups::blob_named;
use swarmlet_core::model::{Digest, StoredImage};
use swarmlet_proto::blobs::{self, Decoder, Offer, Source};
use swarmlet_proto::bulk::{self, Link};
use swarmlet_proto::v1::blob_data_client::BlobDataClient;
use swarmlet_proto::{clock, durable, v1};
use tokio::task::spawn_blocking;

use super::cluster_backup::POLL;
use super::{backup_file, backup_key};
use crate::client::{Client, call, read, repeat};
use crate::output::{counted, print};
use crate::waiting::Wait;

/// The file with the names of the images.
const INDEX: &str = "index";

/// The directory, and the key of its files.
#[derive(Clone)]
struct Folder {
    dir: PathBuf,
    key: Arc<Key>,
}

/// The directory that belongs to the file of a backup.
fn directory(file: &str) -> PathBuf {
    format!("{file}.images").into()
}

/// Fails if the directory has the images of another cluster, which [`save`] would delete.
pub(super) async fn check_replaceable(file: &str, client: &Client) -> Result<()> {
    let index = directory(file).join(INDEX);
    backup_file::check_replaceable(&index, &Subject::Images, client).await
}

/// Saves all images and directories that the cluster stores, and removes the blobs of earlier backups that it no longer has.
///
/// # Errors
/// An error for the user. The blobs of an earlier backup are still there then.
pub(crate) async fn save(file: &str, client: &Client) -> Result<()> {
    let _wait = Wait::open("the download of the cluster's images");
    let folder = Folder::new(file, client).await?;
    let shown = folder.dir.display().to_string();
    durable::private_directory(&folder.dir).with_context(|| format!("cannot create {shown}"))?;
    let list = call(client.images().list_images(v1::ListImagesRequest {})).await?;
    let mut digests = BTreeSet::new();
    for image in images(&list)? {
        digests.extend(image.content.blobs());
    }
    for digest in &list.other_blobs {
        digests.insert(digest.parse::<Digest>()?);
    }
    // One lost blob must not keep the other images out of the backup.
    let mut failure = None;
    for digest in &digests {
        if let Err(error) = folder.download(*digest, client).await
            && !list.dispensable_blobs.contains(&digest.to_string())
        {
            let error = error.context(format!("cannot save blob {} in {shown}", digest.short()));
            failure = failure.or(Some(error));
        }
    }
    let written = folder.write(INDEX, &list.encode_to_vec()[..]);
    written.with_context(|| format!("cannot write to {shown}"))?;
    failure.map_or(Ok(()), Err)?;
    for old in blobs_in(&folder.dir)?
        .iter()
        .filter(|it| !digests.contains(*it))
    {
        fs::remove_file(folder.dir.join(old.hex()))?;
    }
    let saved = blobs_in(&folder.dir)?;
    let mut whole = images(&list)?;
    whole.retain(|image| image.content.blobs().all(|it| saved.contains(&it)));
    let count = counted(whole.len(), "image");
    print(&format!("Backed up {count} to {shown}.\n"))?;
    Ok(())
}

/// Sends the saved blobs that the cluster lacks, and names the saved images whose names are free. Does nothing for a backup
/// without images. Returns why images could not be named, so that the rest of the restore continues.
///
/// # Errors
/// An error for the user.
pub(crate) async fn restore(file: &str, client: &Client) -> Result<Vec<String>> {
    if !directory(file).is_dir() {
        return Ok(Vec::new());
    }
    let _wait = Wait::open("the upload of the backup's images");
    let (folder, channel) = (Folder::new(file, client).await?, client.channel());
    let shown = folder.dir.display().to_string();
    let damaged = |name: &str| format!("cannot read {shown}/{name}");
    let mut index = Vec::new();
    let opened = folder.read(INDEX);
    let opened = opened.and_then(|mut reader| reader.read_to_end(&mut index));
    opened.with_context(|| damaged(INDEX))?;
    let saved = images(&v1::ImageList::decode(&index[..])?)?;
    let mut offers = Vec::new();
    for digest in blobs::missing(&channel, &blobs_in(&folder.dir)?).await? {
        let bytes = folder.length(digest).await;
        let advice = "remove this file to restore without it";
        let bytes =
            bytes.map_err(|error| anyhow!("{}: {error}; {advice}", damaged(&digest.hex())))?;
        offers.push(Offer { digest, bytes });
    }
    let sent = blobs::send(&channel, &offers, Arc::new(folder), |_| {}).await?;
    for warning in &sent.warnings {
        eprintln!("WARNING: {warning}");
    }
    let listed = call(client.images().list_images(v1::ListImagesRequest {})).await?;
    let known = images(&listed)?;
    let mut failures = Vec::new();
    for image in saved.iter().filter(|image| image.replaced_at.is_none()) {
        let has_name = |it: &StoredImage| it.name == image.name && it.replaced_at.is_none();
        if !known.iter().any(has_name)
            && let Err(error) = blobs::register(&channel, &image.name, &image.content, None).await
        {
            failures.push(format!("cannot restore image {}: {error}", image.name));
        }
    }
    let count = counted(sent.blobs.len(), "blob");
    print(&format!("Sent {count} of image data from {shown}.\n"))?;
    Ok(failures)
}

/// The digests of the blobs next to the file of a backup.
pub(crate) fn saved(file: &str) -> Vec<String> {
    let digests = blobs_in(&directory(file)).unwrap_or_default();
    digests.iter().map(Digest::to_string).collect()
}

/// Waits until the leader has fetched the images of the services from a backup set.
///
/// # Errors
/// All that are left have failed.
pub(crate) async fn wait_for_return(client: &Client) -> Result<()> {
    let list = async || call(client.images().list_images(v1::ListImagesRequest {})).await;
    let _wait =
        Wait::open("the restore of the images, which continues if you interrupt this command");
    loop {
        let pending = repeat(&list).await?.returning;
        if pending.is_empty() {
            return Ok(());
        }
        let errors = pending.iter().map(|(name, why)| format!("{name}: {why}"));
        ensure!(
            pending.values().any(String::is_empty),
            "the cluster is restored, but some images are missing; their tasks wait until the leader's next attempt \
             succeeds, or until you push or deploy the images again: {}",
            errors.collect::<Vec<_>>().join("; ")
        );
        tokio::time::sleep(POLL).await;
    }
}

fn blobs_in(dir: &Path) -> io::Result<Vec<Digest>> {
    let mut digests = Vec::new();
    for entry in fs::read_dir(dir)? {
        digests.extend(blob_named(&entry?.file_name().to_string_lossy()));
    }
    Ok(digests)
}

fn images(list: &v1::ImageList) -> Result<Vec<StoredImage>> {
    let mut images = Vec::new();
    for image in list.images.iter().filter_map(|listed| listed.image.clone()) {
        images.push(read(image)?);
    }
    Ok(images)
}

impl Folder {
    async fn new(file: &str, client: &Client) -> Result<Self> {
        Ok(Self {
            dir: directory(file),
            key: Arc::new(backup_key::fetch(client).await?),
        })
    }

    fn read(&self, name: &str) -> io::Result<Reader<'static>> {
        Reader::open(File::open(self.dir.join(name))?, &self.key).map_err(io::Error::other)
    }

    /// Reads a blob to its end.
    async fn length(&self, digest: Digest) -> io::Result<u64> {
        let folder = self.clone();
        spawn_blocking(move || io::copy(&mut folder.read(&digest.hex())?, &mut io::sink())).await?
    }

    /// The file gets its name only when it is complete and on the disk.
    fn write(&self, name: &str, content: impl Read) -> io::Result<()> {
        let path = self.dir.join(name);
        let partial = durable::new_name(&path);
        let written = seal(content, &self.key, &partial);
        if written.is_err() {
            // The first error says more.
            let _ = fs::remove_file(&partial);
        }
        written.and_then(|()| durable::publish(&partial, &path))
    }

    /// Saves a blob, unless an earlier backup has left an intact file.
    async fn download(&self, digest: Digest, client: &Client) -> Result<()> {
        if self.length(digest).await.is_ok() {
            return Ok(());
        }
        let (output, frames) = bulk::outlet();
        let part = v1::BlobPart {
            digest: digest.to_string(),
            skipped_chunks: 0,
        };
        output.send(&part).await?;
        let answer = call(BlobDataClient::new(client.channel()).download(frames)).await?;
        let (mut link, folder) = (Link::new(output, answer), self.clone());
        let _guard = link.guard();
        let write =
            move |body: &mut bulk::Reader| folder.write(&digest.hex(), Decoder::new(body, digest)?);
        Ok(link.input.read_with(write).await?)
    }
}

impl Source for Folder {
    fn open(&self, digest: &Digest) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(self.read(&digest.hex())?))
    }
}

fn seal(content: impl Read, key: &Key, path: &Path) -> io::Result<()> {
    let time = SystemTime::UNIX_EPOCH + Duration::from_millis(clock::now().0);
    let file = write_blob(content, None, key, time, File::create(path)?)?;
    file.sync_all()
}
