//! Loads the compiled program, and keeps it on devices.

use std::error::Error;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use aya::programs::{ProgramError, SchedClassifier};
use aya::{Ebpf, EbpfLoader, include_bytes_aligned};

use swarmlet_bpf::{verifier_reason, with_loader};
use swarmlet_netlink::Netlink;

use crate::segment::Injector;
use crate::{Capacity, KernelPathError, attachment, links};

const NAME: &str = "swarmlet_path";

pub(crate) struct Program {
    descriptor: OwnedFd,
    pub(crate) injector: Injector,
    id: u32,
}

impl Program {
    /// Uses the maps that are pinned in the directory, and creates the missing ones there. The object has the maps.
    pub(crate) fn load(pins: &Path, capacity: Capacity) -> Result<(Self, Ebpf), KernelPathError> {
        let loaded = with_loader(|loader| load(loader, pins, capacity));
        loaded.map_err(|source| KernelPathError::Load {
            release: rustix::system::uname()
                .release()
                .to_string_lossy()
                .into_owned(),
            source,
        })
    }

    pub(crate) fn ensure_on(&self, netlink: &Netlink, device: u32) -> io::Result<()> {
        if attachment::attached(netlink, device)? == Some(self.id) {
            return Ok(());
        }
        attachment::attach(netlink, device, self.descriptor.as_fd())
    }

    /// Replaces the program of an earlier process on all devices.
    pub(crate) fn take_over(&self, netlink: &Netlink) -> io::Result<()> {
        for_each_filter(netlink, |netlink, device| {
            attachment::attach(netlink, device, self.descriptor.as_fd())
        })
    }
}

pub(crate) fn detach_everywhere(netlink: &Netlink) -> io::Result<()> {
    for_each_filter(netlink, attachment::detach)
}

fn for_each_filter(
    netlink: &Netlink,
    act: impl Fn(&Netlink, u32) -> io::Result<()>,
) -> io::Result<()> {
    for link in links::links(netlink)? {
        if attachment::attached(netlink, link.index)?.is_some() {
            match act(netlink, link.index) {
                Err(error) if attachment::is_gone(&error) => {}
                result => result?,
            }
        }
    }
    Ok(())
}

fn load(
    mut loader: EbpfLoader<'_>,
    pins: &Path,
    capacity: Capacity,
) -> Result<(Program, Ebpf), Box<dyn Error + Send + Sync>> {
    for (name, entries) in capacity.reduced() {
        loader.map_max_entries(name, entries);
    }
    let mut object = loader
        .default_map_pin_directory(pins)
        .load(include_bytes_aligned!("../program/forward.o"))?;
    let (descriptor, id) = load_one(&mut object, NAME)?;
    let injector = Injector::new(load_one(&mut object, "swarmlet_inject")?.0);
    Ok((
        Program {
            descriptor,
            injector,
            id,
        },
        object,
    ))
}

/// Returns the descriptor and the id.
fn load_one(object: &mut Ebpf, name: &str) -> Result<(OwnedFd, u32), Box<dyn Error + Send + Sync>> {
    let program: &mut SchedClassifier = object
        .program_mut(name)
        .ok_or("the object has no program")?
        .try_into()?;
    match program.load() {
        Err(ProgramError::LoadError {
            io_error,
            verifier_log,
        }) => {
            return Err(
                format!("{io_error}: {}", verifier_reason(&verifier_log.to_string())).into(),
            );
        }
        result => result?,
    }
    Ok((
        program.fd()?.as_fd().try_clone_to_owned()?,
        program.info()?.id(),
    ))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use ring::digest::{SHA256, digest};

    use super::*;

    fn sha256(bytes: &[u8]) -> String {
        let hash = digest(&SHA256, bytes);
        hash.as_ref()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect()
    }

    #[test]
    fn the_objects_were_compiled_from_these_sources() {
        let network = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let mut names = vec!["compile-bpf".to_owned()];
        for directory in ["bpf/program", "kernel-path/program"] {
            let entries = fs::read_dir(network.join(directory)).unwrap();
            let files = entries.map(|entry| entry.unwrap().file_name());
            names.extend(files.map(|file| format!("{directory}/{}", file.display())));
        }
        let line = |name| format!("{}  {name}", sha256(&fs::read(network.join(name)).unwrap()));
        let mut actual: Vec<_> = names.iter().map(line).collect();
        let mut recorded: Vec<_> = include_str!("../../bpf.sha256").lines().collect();
        actual.sort();
        recorded.sort_unstable();
        assert_eq!(actual, recorded, "run `make kernel-program`");
    }

    #[test]
    fn changed_maps_have_a_new_version() {
        let lines = include_str!("../program/maps.h").lines();
        let code: String = lines
            .flat_map(|line| line.split("//").take(1).flat_map(str::split_whitespace))
            .collect();
        assert_eq!(
            (crate::layout::VERSION, &sha256(code.as_bytes())[..16]),
            (1, "0ce943bbdb3f1c6e"),
            "if pinned maps of the last release no longer fit, raise layout::VERSION; then record the hash here"
        );
    }
}
