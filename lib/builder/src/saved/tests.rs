use serde_json::json;

use super::*;

type Files = Vec<(String, Vec<u8>)>;

fn digest_of(data: &[u8]) -> String {
    super::digest_of(data).to_string()
}

fn config(os: &str, arch: &str, layers: &[&[u8]]) -> Vec<u8> {
    let diff_ids: Vec<String> = layers.iter().map(|data| digest_of(data)).collect();
    let config = json!({"os": os, "architecture": arch, "rootfs": {"diff_ids": diff_ids}});
    config.to_string().into_bytes()
}

/// A content that begins with `->` makes a link.
fn archive(files: &Files) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (path, data) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(0);
        if let Some(target) = data.strip_prefix(b"->") {
            header.set_entry_type(EntryType::Symlink);
            let target = str::from_utf8(target).unwrap();
            builder.append_link(&mut header, path, target).unwrap();
        } else {
            header.set_size(data.len() as u64);
            builder.append_data(&mut header, path, &data[..]).unwrap();
        }
    }
    builder.into_inner().unwrap()
}

fn old_layout() -> Files {
    let config = config("linux", "amd64", &[b"base", b"app", b"base"]);
    let name = format!("{}.json", &digest_of(&config)[7..]);
    let layers = ["a/layer.tar", "b/layer.tar", "c/layer.tar"];
    let manifest = json!([{"Config": name, "Layers": layers}]);
    vec![
        (layers[0].into(), b"base".into()),
        (layers[1].into(), b"app".into()),
        (layers[2].into(), b"->../a/layer.tar".into()),
        (name, config),
        ("manifest.json".into(), manifest.to_string().into()),
    ]
}

/// Each platform with its layers or their errors.
fn shown(archive: &[u8]) -> String {
    let mut saved = Saved::new(tempfile::tempfile().unwrap());
    let shown = saved.append(archive, |_| false).and_then(|()| {
        let images = saved.images()?.into_iter().map(|image| {
            let layers = image.layers.iter().map(|layer| match saved.layer(layer) {
                Ok(data) => io::read_to_string(data).unwrap(),
                Err(ImageError::Missing(_)) => "MISSING".to_owned(),
                Err(_) => "DAMAGED".to_owned(),
            });
            format!(
                "{}: {}",
                image.platform.arch,
                layers.collect::<Vec<_>>().join(" ")
            )
        });
        Ok(images.collect::<Vec<_>>().join(", "))
    });
    shown.unwrap_or_else(|error| error.to_string())
}

#[test]
fn the_old_layout_is_read_with_its_links() {
    assert_eq!(shown(&archive(&old_layout())), "amd64: base app base");
}

/// The layers `base` and `app` for amd64, and for arm64 without the data of `base`.
pub(crate) fn containerd_layout() -> Vec<u8> {
    let mut files = Files::new();
    let mut blob = |data: Vec<u8>| {
        let digest = digest_of(&data);
        files.push((format!("blobs/sha256/{}", &digest[7..]), data));
        json!({"digest": digest})
    };
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(b"base").unwrap();
    let base = blob(gzip.finish().unwrap());
    let app = blob(zstd::encode_all(&b"app"[..], 1).unwrap());
    let absent = json!({"digest": digest_of(b"absent")});
    let mut manifests = vec![absent.clone()];
    for (os, arch, layers) in [
        ("linux", "amd64", json!([base, app])),
        ("linux", "arm64", json!([absent, app])),
        ("unknown", "unknown", json!([])),
    ] {
        let config = blob(config(os, arch, &[b"base", b"app"]));
        let manifest = json!({"config": config, "layers": layers});
        manifests.push(blob(manifest.to_string().into()));
    }
    let index = blob(json!({"manifests": manifests}).to_string().into());
    let top = json!({"manifests": [index]});
    files.push(("index.json".into(), top.to_string().into()));
    archive(&files)
}

#[test]
fn the_containerd_store_has_compressed_layers_and_holes() {
    assert_eq!(
        shown(&containerd_layout()),
        "amd64: base app, arm64: MISSING app"
    );
}

#[test]
fn an_image_is_described_without_its_layers_and_gets_them_one_by_one() {
    let store = containerd_layout();
    let mut whole = Saved::new(tempfile::tempfile().unwrap());
    whole.append(&store[..], |_| false).unwrap();
    let top: Manifest = whole.json("index.json").unwrap().unwrap();
    let root = top.manifests.unwrap().remove(0);
    let fetch = |saved: &mut Saved, blobs: &[Descriptor]| {
        let is_other = |path: &str| blobs.iter().all(|blob| blob.path() != path);
        saved.append(&store[..], is_other)
    };
    let mut saved = Saved::describe(tempfile::tempfile().unwrap(), root, fetch).unwrap();
    let images = saved.images().unwrap();
    assert_eq!(images, whole.images().unwrap());
    let (base, app) = (&images[0].layers[0], &images[0].layers[1]);
    let wanted = saved.take_unread([app, &images[1].layers[1]].into_iter());
    assert_eq!(wanted.len(), 1);
    fetch(&mut saved, &wanted).unwrap();
    assert!(!saved.has(base));
    let data = io::read_to_string(saved.layer(app).unwrap());
    assert_eq!(data.unwrap(), "app");
}

#[test]
fn a_manifest_without_its_configuration_gets_the_advice_for_missing_data() {
    let mut files = old_layout();
    files.remove(3);
    assert!(shown(&archive(&files)).ends_with("then pull or build the image again"));
}

#[test]
fn damage_is_found() {
    let changed = |position: usize, data: &[u8]| {
        let mut files = old_layout();
        files[position].1 = data.to_vec();
        shown(&archive(&files))
    };
    assert!(changed(3, b"{}").ends_with(".json does not have its digest"));
    assert!(changed(4, b"[{").contains("damaged: manifest.json: "));
    assert!(changed(4, b"[]").ends_with("it describes no image"));
    let whole = archive(&old_layout());
    // The archive ends with two empty blocks, after the one that has the manifest.
    for length in (0..whole.len() - 3 * 512).step_by(97) {
        let found = shown(&whole[..length]);
        assert!(found.contains("is damaged"), "{length}: {found}");
    }
}

#[test]
fn skipped_layers_take_no_space() {
    let mut saved = Saved::new(tempfile::tempfile().unwrap());
    let archive = archive(&old_layout());
    let skip = |path: &str| path == "a/layer.tar";
    saved.append(&archive[..], skip).unwrap();
    let layers = &saved.images().unwrap()[0].layers;
    let skipped: Vec<bool> = layers.iter().map(|one| !saved.has(one)).collect();
    assert_eq!(skipped, [true, false, true]);
    let mut start = [0; 3];
    saved.spool.read_exact_at(&mut start, 0).unwrap();
    assert_eq!(&start, b"app");
}
