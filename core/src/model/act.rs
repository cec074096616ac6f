//! What users have done. `daemon/src/gate/audit` has the design.

/// One call of a user. It contains no value of a specification, and no command line.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Act {
    /// The name that the host has verified.
    pub user: String,
    /// The name of that host.
    pub host: String,
    /// In the words of the command line: `service scale`.
    pub call: String,
    /// The name of what it concerns; it may be empty.
    pub object: String,
    /// `accepted`, `failed`, `unknown` or [`Act::REFUSED`].
    pub outcome: String,
}

impl Act {
    /// The outcome of a call that the user's role does not allow.
    pub const REFUSED: &str = "refused";
}
