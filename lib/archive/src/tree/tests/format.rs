//! All kinds of files survive between this crate and GNU tar, in each direction.

use std::fs;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::time::Instant;

use proptest::prelude::*;
use tempfile::TempDir;

use super::{acl, assert_same, copy, directory, set_attribute, shell};
use crate::tree::entry::{Entry, Kind, Properties};
use crate::tree::{MAX_DEPTH, Source, decode, encode, pack, unpack};

const TAR: &str = "tar --numeric-owner --xattrs --xattrs-include='*' --warning=no-timestamp";

fn sample() -> TempDir {
    let top = directory();
    let script = r#"
        long=$(printf 'n%.0s' {1..200})
        mkdir -p empty shared "$long/$long" acl
        echo text > plain; : > nothing; head -c 700001 /dev/urandom > large; head -c 512 large > block
        echo deep > "$long/$long/"$'\xff\xfe'; echo odd > $'caf\xe9 \n=x'; echo before > acl/before
        ln plain shared/second; ln "$long/$long/"$'\xff\xfe' z-link
        ln -s /etc/passwd absolute; ln -s "../$long/$long" shared/long; ln -s nowhere dangling; mkfifo fifo
        truncate -s 10G only-hole; truncate -s 1M "$long/holes"
        for i in {0..59}; do dd if=large of="$long/holes" bs=4096 count=1 seek=$((i * 3 + 1)) conv=notrunc status=none; done
        truncate -s 9G far; echo end >> far
        chmod 6755 large; chmod 3777 shared; chmod 750 .; chmod 400 block
        touch -d '1969-12-31 23:59:58.25 UTC' nothing; touch -h -d '2001-02-03 04:05:06.123456789' dangling empty
    "#;
    shell(top.path(), script);
    set_attribute(&top.path().join("plain"), "user.a=b%3D", b"\0binary\n\xff");
    set_attribute(&top.path().join("shared"), "user.empty", b"");
    set_attribute(&top.path().join("large"), "system.posix_acl_access", &acl());
    top
}

fn check_all_directions(top: &Path) {
    let ours = directory();
    copy(top, Source::Stopped, None, ours.path());
    assert_same(top, ours.path());

    let (work, theirs) = (directory(), directory());
    let archive = work.path().join("a.tar");
    pack(
        top,
        Source::Stopped,
        None,
        fs::File::create(&archive).unwrap(),
    )
    .unwrap();
    assert!(archive.metadata().unwrap().len() < 2 << 20);
    shell(theirs.path(), &format!("{TAR} -xpf {}", archive.display()));
    assert_same(top, theirs.path());

    let from_theirs = directory();
    let stream = shell(top, &format!("{TAR} --format=posix --sparse -c ."));
    unpack(&stream[..], from_theirs.path()).unwrap();
    assert_same(top, from_theirs.path());
}

#[test]
fn files_survive_in_all_directions() {
    check_all_directions(sample().path());
}

#[test]
fn as_root_owners_devices_and_capabilities_survive() {
    let top = sample();
    let script = "mknod null c 1 3; mknod disk b 259 70000; echo x > ping
        chown -h 999:998 . fifo dangling block; chown 3000000000:70000000 ping; chmod 6711 ping; chmod 0 empty";
    shell(top.path(), script);
    let net_raw = [[1, 0, 0, 2], [0, 32, 0, 0], [0; 4], [0; 4], [0; 4]].concat();
    set_attribute(&top.path().join("ping"), "security.capability", &net_raw);
    set_attribute(&top.path().join("dangling"), "trusted.link", b"1");
    set_attribute(&top.path().join("null"), "system.posix_acl_access", &acl());
    check_all_directions(top.path());
}

#[test]
fn the_default_format_of_gnu_tar_is_read() {
    let (top, ours, theirs) = (sample(), directory(), directory());
    let stream = shell(top.path(), "tar --format=gnu --sparse -c .");
    unpack(&stream[..], ours.path()).unwrap();
    let archive = top.path().join("a.tar");
    fs::write(&archive, stream).unwrap();
    shell(theirs.path(), &format!("{TAR} -xpf {}", archive.display()));
    assert_same(theirs.path(), ours.path());
}

#[test]
fn ustar_without_directories_is_read() {
    let (top, to) = (directory(), directory());
    let name = format!("{0}/{0}/file", "d".repeat(60));
    let script = format!(
        "mkdir -p $(dirname {name}); echo x | tee {name} >twice; tar --format=ustar -c {name} twice twice"
    );
    unpack(&shell(top.path(), &script)[..], to.path()).unwrap();
    assert_eq!(fs::read(to.path().join(name)).unwrap(), b"x\n");
}

#[test]
fn files_do_not_inherit_a_default_acl_and_sockets_are_left_out() {
    let (top, to) = (sample(), directory());
    set_attribute(&top.path().join("acl"), "system.posix_acl_default", &acl());
    let _socket = UnixListener::bind(top.path().join("socket")).unwrap();
    for _ in 0..2 {
        copy(top.path(), Source::Live, None, to.path());
        assert_same(top.path(), to.path());
    }
    assert!(!to.path().join("socket").exists());
}

#[test]
fn the_deepest_tree_is_copied_and_a_deeper_one_refused() {
    let (top, to) = (directory(), directory());
    let deepest = top.path().join("d/".repeat(MAX_DEPTH));
    fs::create_dir_all(&deepest).unwrap();
    fs::write(deepest.join("file"), "x").unwrap();
    let first = copy(top.path(), Source::Stopped, None, to.path());
    assert_same(top.path(), to.path());
    fs::create_dir(deepest.join("d")).unwrap();
    let error = pack(top.path(), Source::Stopped, None, Vec::new()).unwrap_err();
    assert!(
        error
            .to_string()
            .ends_with("it is more than 512 directories deep")
    );
    swarmlet_removal::remove_tree(top.path().join("d")).unwrap();
    copy(top.path(), Source::Stopped, Some(&first.listing), to.path());
    assert_same(top.path(), to.path());
}

proptest! {
    #[test]
    fn headers_keep_any_values(
        target in prop::collection::vec(1..=255_u8, 1..1100),
        (uid, gid, mode) in (0..u32::MAX, 0..3_000_000_u32, 0..0o10000_u32),
        mtime in (-(1_i64 << 40)..1 << 40, 0..1_000_000_000_i64),
        attribute in ("user\\.[a=%253D]{1,8}", prop::collection::vec(any::<u8>(), 0..1100)),
    ) {
        let attributes = vec![(attribute.0.into_bytes(), attribute.1)];
        let mut entry = Entry {
            path: target.clone(),
            kind: Kind::Symlink(target),
            properties: Properties { mode, uid, gid, mtime, attributes },
        };
        let mut stream = Vec::new();
        encode::entry(&mut stream, &entry).unwrap();
        entry.path = [b"./", entry.path.as_slice()].concat();
        prop_assert_eq!(decode::entry(&mut &stream[..]).unwrap(), Some(entry));
    }
}

#[test]
#[ignore = "a measurement that writes 6 GB"]
fn speed_and_memory_for_2_gb_in_100_000_files() {
    let (top, ours, theirs) = (directory(), directory(), directory());
    for index in 0..100_000 {
        let parent = top.path().join(format!("directory-{}", index / 200));
        fs::create_dir_all(&parent).unwrap();
        fs::write(parent.join(format!("file-{index}")), [index as u8; 20_000]).unwrap();
    }
    shell(top.path(), "sync -f .; sleep 2");
    let start = Instant::now();
    shell(
        top.path(),
        &format!("tar -c . | tar -xC {}", theirs.path().display()),
    );
    let unflushed = start.elapsed();
    shell(top.path(), "sync -f .");
    println!("tar | tar: {unflushed:?}, with sync {:?}", start.elapsed());
    let mut listing = None;
    for source in [Source::Live, Source::Stopped] {
        let (start, (reader, writer)) = (Instant::now(), std::io::pipe().unwrap());
        let packed = std::thread::scope(|scope| {
            scope.spawn(|| unpack(reader, ours.path()).unwrap());
            pack(top.path(), source, listing.as_ref(), writer).unwrap()
        });
        println!("{source:?}: {:?} for {:?}", start.elapsed(), packed.totals);
        assert_eq!(
            packed.totals.files,
            if listing.is_none() { 100_000 } else { 0 }
        );
        listing = Some(packed.listing);
    }
    let status = fs::read_to_string("/proc/self/status").unwrap();
    println!(
        "{}",
        status
            .lines()
            .find(|line| line.starts_with("VmHWM"))
            .unwrap()
    );
}
