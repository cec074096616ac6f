//! Messages on stderr.
//!
//! Most of them contain text from outside: a host name, the error of a task, a key of a file. This module therefore
//! replaces `eprintln!` and `eprint!` in the whole crate, so that a new message is safe without any care.

/// Prints exactly one line: see [`printable`](swarmlet_core::model::printable). Call it once for each line, or use
/// [`lines`].
macro_rules! eprintln {
    () => {
        $crate::message::write("\n")
    };
    ($($message:tt)+) => {{
        $crate::waiting::note_output();
        $crate::message::write(&format!("{}\n", ::swarmlet_core::model::printable(&format!($($message)+))))
    }};
}

/// Prints a table or a prompt. Newlines stay, as in [`lines`].
macro_rules! eprint {
    ($($message:tt)+) => {
        $crate::message::write(&::swarmlet_core::model::printable_lines(&format!($($message)+)))
    };
}

/// Prints a text that is printable already. The macros of the standard library would panic if stderr is full or closed, and
/// so end the command halfway.
pub(crate) fn write(printable: &str) {
    if cfg!(test) {
        // Only this is captured.
        std::eprint!("{printable}");
    } else {
        let _lost = std::io::Write::write_all(&mut std::io::stderr(), printable.as_bytes());
    }
}

/// Prints a text that has several lines on purpose. Its parts from outside must be printable already, or be lines
/// themselves, like a log.
pub(crate) fn lines(text: &str) {
    eprint!("{text}");
    eprintln!();
}

/// Prints an error, and below it each command that it advises.
pub(crate) fn error(message: &str) {
    let mut lines = crate::advice::lines(message).into_iter();
    eprintln!("Error: {}", lines.next().unwrap_or_default());
    lines.for_each(|line| eprintln!("{line}"));
}
