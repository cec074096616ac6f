//! Judges what a load has left in its volume. A load command can succeed and yet leave next to nothing.
//!
//! ```text
//! loader starts ─▶ `empty` ─▶ load ─▶ `loaded` ─▶ loader stops ─▶ `left`
//! ```
//!
//! No size alone tells: a dump may be far larger than its data, and an empty server far larger than a dump. Each rule
//! therefore needs two signs. A node of version 0.3.0 reports no lengths, so small dumps pass there.

/// A smaller dump may consist of its format alone, as a tar archive of 10 KiB does.
const LEAST_COMPARED: u64 = 32 * 1024;

/// The most that a file format needs for no data. An empty file of Redis 7.0 has 88 bytes.
const HEADERS: u64 = 256;

/// By how much two files with the same data may differ, as by a number in their header.
const JITTER: u64 = 8;

/// What an archive spends on a file without content.
const PER_FILE: u64 = 512;

/// No data directory of PostgreSQL or MariaDB is smaller, even if its file system compresses it.
const LEAST_SERVER: u64 = 256 * 1024;

/// The files of a volume at one time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct VolumeSize {
    /// Entries other than directories.
    pub files: u64,
    /// Their space on the disk.
    pub bytes: u64,
    /// The sum of their lengths, if the node reports it.
    pub length: Option<u64>,
}

/// The sizes around one load.
#[derive(Debug, Clone, Copy, Default)]
pub struct LoadSizes {
    /// The length of the dump.
    pub dump: u64,
    /// The space of the volume just before the dump, if the backup has it.
    pub original: Option<u64>,
    /// Whether a named pair has loaded the dump. It has then checked the rows.
    pub is_pair: bool,
    /// When the server had started.
    pub empty: VolumeSize,
    /// When the load command had ended.
    pub loaded: VolumeSize,
    /// When the server had stopped.
    pub left: VolumeSize,
}

impl VolumeSize {
    fn content(self) -> u64 {
        self.length.unwrap_or(self.bytes)
    }

    fn weight(self) -> u64 {
        self.bytes.max(self.content()) + self.files * PER_FILE
    }
}

impl LoadSizes {
    /// Why the volume cannot have the data of the dump; `None` if it may. `size` formats a number of bytes.
    #[must_use]
    pub fn shortfall(&self, size: impl Fn(u64) -> String) -> Option<String> {
        let (dump, left) = (size(self.dump), size(self.left.content()));
        if self.left.files == 0 && (self.is_pair || self.original != Some(0) || self.is_large()) {
            return Some(
                "the load command wrote no files, so the service may keep its data elsewhere"
                    .to_owned(),
            );
        }
        if self.is_pair {
            return (self.left.weight() < LEAST_SERVER).then(|| {
                format!("the volume has only {left}, so the service keeps its data elsewhere")
            });
        }
        if self.is_overwritten() {
            let loaded = size(self.loaded.content());
            return Some(format!(
                "the volume had {loaded} after the load, and {left} after the server had stopped. A server such as Redis \
                 then overwrites the loaded files, unless the load command begins with `redis-cli -e config set save \"\" &&`"
            ));
        }
        if self.is_far_smaller() {
            return Some(format!(
                "a dump of {dump} has left only {left} in the volume"
            ));
        }
        self.is_untouched().then(|| {
            format!("after a dump of {dump}, the volume has about as much data as a newly initialized server")
        })
    }

    fn is_large(&self) -> bool {
        self.dump >= LEAST_COMPARED
    }

    /// What the load has written, and what has stayed, without the files of a new server.
    fn gains(&self) -> (u64, u64) {
        let (empty, left) = (self.empty.content(), self.left.content());
        // Some servers delete temporary files when they stop.
        let base = if left >= empty { empty } else { 0 };
        (self.loaded.content().saturating_sub(base), left - base)
    }

    fn is_overwritten(&self) -> bool {
        let (written, kept) = self.gains();
        // Only a plain copy of the dump is known to be data. Other files may be a log that the stop has merged.
        let is_slight = kept <= HEADERS || (written == self.dump && kept * 10 < self.dump);
        written >= self.dump && kept + JITTER < written && is_slight
    }

    fn is_far_smaller(&self) -> bool {
        let (weight, original) = (self.left.weight(), self.original.unwrap_or(0));
        let (empty, left) = (self.empty.content(), self.left.content());
        let has_grown = left.max(self.loaded.content()) > empty + empty / 100 && left > HEADERS;
        // A volume that was as small as this has a wordy dump, unless its server had not saved yet.
        let is_wordy = original > 0 && original < weight * 10 && has_grown;
        self.is_large() && weight * 4 < self.dump && !is_wordy
    }

    fn is_untouched(&self) -> bool {
        let (empty, left) = (self.empty.content(), self.left.content());
        let (written, saved) = (
            self.loaded.content().abs_diff(empty),
            left.saturating_sub(empty),
        );
        if !self.is_large() {
            return self.left.files > 0 && written == 0 && saved <= HEADERS && left * 4 < self.dump;
        }
        // A server that allocates its files in advance had no more with its data.
        let had_more = self.original > Some(self.empty.bytes + self.dump / 2);
        // A server writes some files of its own when it stops.
        had_more && written * 20 < self.dump && saved < (self.dump / 20).max(empty / 100)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    /// Each of `lengths` is one file: before the load, after it, and after the stop. 0 is no file.
    fn sizes(dump: u64, original: u64, lengths: [u64; 3]) -> LoadSizes {
        let [empty, loaded, left] = lengths.map(|length| VolumeSize {
            files: length.min(1),
            bytes: length.next_multiple_of(4096),
            length: Some(length),
        });
        LoadSizes {
            dump,
            original: Some(original),
            is_pair: false,
            empty,
            loaded,
            left,
        }
    }

    #[track_caller]
    fn check(sizes: LoadSizes, expected: &str) {
        let found = sizes
            .shortfall(|bytes| bytes.to_string())
            .unwrap_or_else(|| "passes".to_owned());
        assert!(found.contains(expected), "{found}: {sizes:?}");
    }

    #[test]
    fn a_server_that_overwrites_the_loaded_file_fails_at_any_size() {
        for dump in [100, 700, 7000, 300_000, 900 * MB] {
            for original in [0, 4096, dump] {
                check(sizes(dump, original, [0, dump, 88]), "overwrites");
                check(
                    sizes(dump, original, [176, 176 + dump, 176 + 88]),
                    "overwrites",
                );
                check(sizes(dump, original, [0, dump, dump]), "passes");
                check(sizes(dump, original, [0, dump, dump - 2]), "passes");
            }
        }
        // It was compressed.
        check(sizes(400, 4096, [0, 700, 88]), "overwrites");
    }

    #[test]
    fn a_load_without_effect_fails() {
        check(sizes(700, 4096, [0, 0, 88]), "a newly initialized server");
        check(sizes(300_000, 4096, [0, 0, 88]), "has left only");
        check(sizes(5 * MB, 5 * MB, [0, 8192, 8192]), "has left only");
        check(
            sizes(40_000, 48 * MB, [47 * MB, 47 * MB, 47 * MB + 50_000]),
            "a newly initialized server",
        );
        check(
            sizes(9 * MB, 90 * MB, [47 * MB, 47 * MB + 150_000, 47 * MB]),
            "a newly initialized server",
        );
        check(sizes(300 * MB, 48 * MB, [47 * MB; 3]), "has left only");
        check(sizes(5, 4096, [0, 0, 0]), "wrote no files");
        check(sizes(300_000, 0, [0, 0, 0]), "wrote no files");
    }

    #[test]
    fn small_and_wordy_data_passes() {
        // Redis without keys, and with ten that were sent as commands.
        check(sizes(88, 4096, [0, 88, 88]), "passes");
        check(sizes(280, 4096, [0, 0, 148]), "passes");
        // A tar archive of one short file, and of none.
        check(sizes(10_240, 4096, [0, 6, 6]), "passes");
        check(sizes(10_240, 0, [0, 0, 0]), "passes");
        // JSON of a database that compresses, and whose log is merged at the stop.
        check(sizes(50 * MB, 3 * MB, [8192, 60 * MB, 2 * MB]), "passes");
        // Files that are allocated in advance, and temporary ones.
        check(sizes(MB, 64 * MB, [64 * MB; 3]), "passes");
        check(
            sizes(40_000, 150 * MB, [130 * MB, 130 * MB + 400_000, 118 * MB]),
            "passes",
        );
        check(
            sizes(40_000, 150 * MB, [130 * MB, 130 * MB + 70_000, 118 * MB]),
            "passes",
        );
        let mut empty_files = sizes(MB, 0, [0; 3]);
        empty_files.left.files = 2000;
        check(empty_files, "passes");
    }

    #[test]
    fn a_pair_fails_only_if_the_server_is_not_in_the_volume() {
        let pair = |lengths| LoadSizes {
            is_pair: true,
            ..sizes(900 * MB, 900 * MB, lengths)
        };
        check(pair([47 * MB; 3]), "passes");
        check(pair([20; 3]), "elsewhere");
        check(pair([0; 3]), "elsewhere");
    }

    #[test]
    fn a_node_without_lengths_is_judged_by_blocks() {
        let blocks = |mut sizes: LoadSizes| {
            for size in [&mut sizes.empty, &mut sizes.loaded, &mut sizes.left] {
                size.length = None;
            }
            sizes
        };
        check(
            blocks(sizes(300_000, 300_000, [0, 300_000, 88])),
            "has left only",
        );
        check(blocks(sizes(88, 4096, [0, 88, 88])), "passes");
    }
}
