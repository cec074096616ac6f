//! Reads single blobs from the containerd store, in place of a whole image.
//!
//! `docker save` writes all layers, even if the cluster has them. And it writes no blob of an image of which the engine
//! lacks one. That is common on a node: a pull skips each layer that the engine has unpacked from a stored image.
//!
//! The engine has no call for a blob. So each request loads a *wrapper*, saves it and removes it. A wrapper is an index
//! without a name, with one manifest for each wanted blob. A killed process can leave one for `docker image prune`.
//!
//! ```text
//! inspect ─▶ index ─▶ manifests ─▶ configurations ─▶ the layers that the cluster lacks
//! ```

use std::fs::File;
use std::io::{self, Seek};
use std::process::Stdio;

use serde_json::{Value, json};
use swarmlet_core::model::Digest;
use swarmlet_proto::blobs::digest_of;

use crate::docker::{Docker, DockerError, random_hex};
use crate::saved::{Descriptor, ImageError, Saved};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";

/// The engine neither unpacks such a blob nor follows its references.
const OPAQUE: &str = "application/octet-stream";

/// Adds to `saved` those of the blobs that the engine has. `count` gets the number of bytes so far. This blocks.
pub(crate) fn fetch(
    saved: &mut Saved,
    docker: &Docker,
    blobs: &[Descriptor],
    count: impl Fn(u64),
) -> Result<(), DockerError> {
    if blobs.is_empty() {
        return Ok(());
    }
    let mut archive = docker.temporary_file()?;
    let id = write_wrapper(blobs, &random_hex()?, &mut archive).map_err(ImageError::Spool)?;
    let id = id.to_string();
    docker.run(&["image", "load", "--quiet"], archive.into())?;
    let is_other = |path: &str| blobs.iter().all(|blob| blob.path() != path);
    let saved = docker.save(&id, saved, is_other, count);
    // A wrapper that stays keeps its blobs only until the next prune.
    let _stays = docker.run(&["image", "rm", &id], Stdio::null());
    saved
}

/// Writes an archive for `docker load`, and returns the wrapper's ID. `nonce` makes it unique, so that no other process
/// removes it.
fn write_wrapper(blobs: &[Descriptor], nonce: &str, file: &mut File) -> io::Result<Digest> {
    let mut files = Vec::new();
    let mut add = |kind: &str, content: Value| {
        let text = content.to_string();
        let (digest, size) = (digest_of(text.as_bytes()), text.len());
        files.push((format!("blobs/sha256/{}", digest.hex()), text));
        let descriptor = json!({"mediaType": kind, "digest": digest.to_string(), "size": size});
        (digest, descriptor)
    };
    let (_, config) = add(CONFIG, json!({"author": format!("swarmlet {nonce}")}));
    let manifests = blobs.iter().map(|blob| {
        let layer = json!({"mediaType": OPAQUE, "digest": blob.digest, "size": blob.size});
        let manifest =
            json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer]});
        add(MANIFEST, manifest).1
    });
    let index = |manifests: Vec<Value>| json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests});
    let manifests = manifests.collect();
    let (id, wrapper) = add(INDEX, index(manifests));
    let layout = json!({"imageLayoutVersion": "1.0.0"});
    files.push(("index.json".to_owned(), index(vec![wrapper]).to_string()));
    files.push(("oci-layout".to_owned(), layout.to_string()));
    let mut builder = tar::Builder::new(file);
    for (path, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o644);
        header.set_size(text.len() as u64);
        builder.append_data(&mut header, path, text.as_bytes())?;
    }
    builder.into_inner()?.rewind()?;
    Ok(id)
}
