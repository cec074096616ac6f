//! Backups are written, damaged and read again.
