use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use swarmlet_test_support::isolated::{isolated, run};

use super::{MountPoints, remove_tree};

fn create(top: &Path, files: &[&str]) {
    for path in files.iter().map(|file| top.join(file)) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "data").unwrap();
    }
}

#[test]
fn links_are_removed_and_their_targets_stay() {
    let top = tempfile::tempdir().unwrap();
    let top = top.path();
    let deep = format!("own/{}file", "d/".repeat(600));
    create(top, &["other/file", "own/read-only/file", &deep]);
    fs::set_permissions(top.join("own/read-only"), PermissionsExt::from_mode(0o555)).unwrap();
    for link in ["own/link", "link", "slash"] {
        symlink(top.join("other"), top.join(link)).unwrap();
    }
    for path in ["own", "link", "slash/", "missing"] {
        remove_tree(top.join(path)).unwrap();
    }
    assert_eq!(fs::read_dir(top).unwrap().count(), 1);
    assert!(top.join("other/file").exists());
}

#[test]
fn as_root_mounts_keep_their_files_and_everything_else_goes() {
    isolated(|| {
        let top = tempfile::tempdir().unwrap();
        let (top, shown) = (top.path(), top.path().display());
        create(
            top,
            &[
                "share/file",
                "own/a/disk/x",
                "own/bind/x",
                "own/file",
                "own/z/x",
            ],
        );
        run(&format!("mount -t tmpfs none {shown}/own/a/disk"));
        run(&format!("mount --bind {shown}/share {shown}/own/bind"));
        run(&format!("mount --bind {shown}/share/file {shown}/own/file"));
        create(top, &["own/a/disk/file", "own/a/sibling"]);
        for path in ["own/bind", "own/a", "own"] {
            let error = remove_tree(top.join(path)).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::ResourceBusy, "{error}");
            assert!(error.to_string().contains(&format!("{shown}/{path}")));
        }
        assert!(top.join("share/file").exists() && top.join("own/a/disk/file").exists());
        assert!(!top.join("own/z").exists() && !top.join("own/a/sibling").exists());
        assert_eq!(MountPoints::read().unwrap().below(top).count(), 3);

        run(&format!(
            "umount {shown}/own/a/disk {shown}/own/bind {shown}/own/file"
        ));
        remove_tree(top.join("own")).unwrap();
    });
}

#[test]
fn mount_points_are_compared_by_whole_names() {
    let line = |point| format!("1 0 8:1 / {point} rw - ext4 /dev/sda rw\n");
    let text = String::from_iter([r"/v/my\040media\134", "/", "/v", "/v2", "/v"].map(line));
    let points = MountPoints::parse(text.as_bytes());
    let below = Vec::from_iter(points.below(Path::new("/v")));
    assert_eq!(below, [Path::new(r"/v/my media\")]);
    for (path, expected) in [("/v", "/v"), ("/v/a", "/v"), ("/v3", "/")] {
        assert_eq!(
            points.containing(Path::new(path)),
            Some(Path::new(expected))
        );
    }
}
