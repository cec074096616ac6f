//! Messages on stderr.
//!
//! Most of them contain text from outside: a host name, the error of a task, a key of a file. This module therefore
//! replaces `eprintln!` in the whole crate, so that a new message is safe without any care.

/// Prints exactly one line: see [`printable`](swarmlet_core::model::printable). Call it once for each line, or use
/// [`lines`].
macro_rules! eprintln {
    () => {
        ::std::eprintln!()
    };
    ($($message:tt)+) => {
        ::std::eprintln!("{}", ::swarmlet_core::model::printable(&format!($($message)+)))
    };
}

/// Prints a text that has several lines on purpose. Its parts from outside must be printable already, or be lines
/// themselves, like a log.
pub(crate) fn lines(text: &str) {
    for line in text.split('\n') {
        eprintln!("{line}");
    }
}
