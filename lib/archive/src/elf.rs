//! Reads from the file of a Linux program what it needs to run. See elf(5).

/// The start of a file for a little-endian processor with 64 bits.
const MAGIC: &[u8] = b"\x7fELF\x02\x01";

/// The type of the segment that names the loader.
const PT_INTERP: usize = 3;

/// The machine that can run a program, as `uname -m` names it. `None` if the file is not in the format of Linux.
#[must_use]
pub fn machine(program: &[u8]) -> Option<&'static str> {
    match number(program, 18, 2).filter(|_| program.starts_with(MAGIC))? {
        0x3e => Some("x86_64"),
        0xb7 => Some("aarch64"),
        _ => None,
    }
}

/// The path of the loader of a dynamically linked program. `None` if the program is static.
#[must_use]
pub fn loader(program: &[u8]) -> Option<&str> {
    let table = number(program, 32, 8).filter(|_| program.starts_with(MAGIC))?;
    let (length, count) = (number(program, 54, 2)?, number(program, 56, 2)?);
    let segments = program.get(table..)?.chunks_exact(length.max(1));
    let segment = segments
        .take(count)
        .find(|segment| number(segment, 0, 4) == Some(PT_INTERP))?;
    let path = program.get(number(segment, 8, 8)?..)?;
    std::ffi::CStr::from_bytes_until_nul(path)
        .ok()?
        .to_str()
        .ok()
}

fn number(bytes: &[u8], at: usize, length: usize) -> Option<usize> {
    let mut number = [0; 8];
    number[..length].copy_from_slice(bytes.get(at..at + length)?);
    u64::from_le_bytes(number).try_into().ok()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn only_a_dynamic_program_has_a_loader() {
        let dynamic = std::fs::read("/bin/ls").unwrap();
        assert_eq!(machine(&dynamic), Some(std::env::consts::ARCH));
        assert!(std::fs::exists(loader(&dynamic).unwrap()).unwrap());
        let own = std::fs::read("/proc/self/exe").unwrap();
        assert_eq!(loader(&own).is_none(), cfg!(target_feature = "crt-static"));
        for cut_off in [&dynamic[..10], &dynamic[..100], b"#!/bin/sh"] {
            assert_eq!(loader(cut_off), None);
        }
    }
}
