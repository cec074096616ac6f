//! Recognises the files of databases. They are consistent only together, and only while their program is stopped.

/// How much of a file [`is_database`] needs.
pub(super) const START_BYTES: usize = 20;

/// Whether a file of this name makes its directory that of PostgreSQL, MariaDB, MySQL, MongoDB, Redis or LevelDB.
pub(super) fn marks_directory(name: &[u8]) -> bool {
    const NAMES: [&[u8]; 5] = [
        b"PG_VERSION",
        b"ibdata1",
        b"aria_log_control",
        b"WiredTiger",
        b"appendonly.aof.manifest",
    ];
    let number = name.strip_prefix(b"MANIFEST-");
    NAMES.contains(&name)
        || number.is_some_and(|digits| digits.len() >= 6 && digits.iter().all(u8::is_ascii_digit))
}

/// Whether a file begins like one of SQLite, its write-ahead log, bbolt or LMDB.
pub(super) fn is_database(start: &[u8]) -> bool {
    let magic = start.get(16..START_BYTES);
    start.starts_with(b"SQLite format 3\0")
        || matches!(
            start,
            [0x37, 0x7f, 0x06, 0x82 | 0x83, 0x00, 0x2d, 0xe2, 0x18, ..]
        )
        || (start.starts_with(&[0; 8])
            && matches!(
                magic,
                Some([0xed, 0xda, 0x0c, 0xed] | [0xde, 0xc0, 0xef, 0xbe])
            ))
}
