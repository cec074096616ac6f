//! Limits that keep a small file from taking much time or memory. `docs/reference/compose.md` lists them.
//!
//! Aliases, variables, `extends` and `include` all multiply their input. Each of them pays for its copies from one
//! [`Budget`], so that they cannot multiply each other either.

use std::cell::Cell;

/// Keys and values of all files, with their copies. A hundred services with a hundred settings each need a tenth.
const MAX_VALUES: usize = 300_000;

/// The text of all files, with its copies. It is more than 30 services of the largest size that a manager accepts.
const MAX_TEXT_BYTES: usize = 32 << 20;

/// One value after its variables are replaced. No specification is larger.
pub(crate) const MAX_VALUE_BYTES: usize = 1 << 20;

/// Entries of one list, mapping or env file, and ports of one service. Some checks compare each entry with all others.
pub(crate) const MAX_ENTRIES: usize = 5_000;

/// One key. Each message repeats the keys above its value. YAML has the same limit for keys without `?`.
pub(crate) const MAX_KEY_BYTES: usize = 1024;

/// Levels of defaults, `extends`, `include` and `volumes_from`. Recursive functions read them.
pub(crate) const MAX_LEVELS: usize = 32;

/// Services of one stack. Sorting them by their dependencies takes quadratic time.
pub(crate) const MAX_SERVICES: usize = 1_000;

/// Compose files of one stack, and documents of one file. Each one is merged with all earlier ones.
pub(crate) const MAX_DOCUMENTS: usize = 200;

/// What the files of a stack have used so far.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    values: Cell<usize>,
    bytes: Cell<usize>,
}

impl Budget {
    /// Pays for values and their text. After the first error, every call fails.
    pub(crate) fn spend(&self, values: usize, bytes: usize) -> Result<(), String> {
        self.values.set(self.values.get().saturating_add(values));
        self.bytes.set(self.bytes.get().saturating_add(bytes));
        let amount = if self.values.get() > MAX_VALUES {
            format!("{MAX_VALUES} keys and values")
        } else if self.bytes.get() > MAX_TEXT_BYTES {
            format!("{} MiB of text", MAX_TEXT_BYTES >> 20)
        } else {
            return Ok(());
        };
        Err(format!(
            "the files have more than {amount} after aliases, variables and extends are expanded: use fewer of them, \
             or split the stack"
        ))
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.spend(0, 0).is_err()
    }
}
