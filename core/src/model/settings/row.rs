//! The columns of the table.

use super::value::{Kind, Value};

/// A row of the table. The first four columns follow from the row's first line. Of the others, only `flag` and `help`
/// are required.
#[derive(Debug, Clone, Copy)]
pub struct Row {
    /// The number of its field in messages.
    pub number: u32,
    /// The name of its field.
    pub field: &'static str,
    /// Its type.
    pub kind: Kind,
    /// The value in effect if none is given; `None` if the image or the engine decides.
    pub default: fn() -> Option<Value>,
    /// The flag, without dashes and without the prefix of its section.
    pub flag: &'static str,
    /// The flag's short form.
    pub short: Option<char>,
    /// What help calls the value. Texts and words need it; other kinds have a usual name.
    pub value_name: &'static str,
    /// The help text. The default is appended, unless the text has `[default: …]`.
    pub help: &'static str,
    /// The heading in help, if it is not that of the section.
    pub topic: Option<Topic>,
    /// The key within the section's mapping of a Compose file. Without one, the service has the key `x-FLAG`.
    pub compose: &'static str,
    /// The field within the section's object of Docker's API.
    pub docker: Docker,
    /// The minor version of Docker's API that introduced the field. Older clients drop it when they write.
    pub docker_since: u32,
    /// The schema version that introduced the setting. It is refused until every node supports that version.
    pub schema: u32,
    /// For a text that is not free: a test, and a description of what passes it.
    pub only: Option<(TextTest, &'static str)>,
}

type TextTest = fn(&str) -> bool;

/// The field of a setting in Docker's API, and when Docker shows it.
#[derive(Debug, Clone, Copy)]
pub enum Docker {
    /// Docker has no such field. The setting survives the updates of Docker's clients.
    Absent,
    /// With its default, if it was not given.
    Always(&'static str),
    /// Unless it is empty, zero or false.
    Filled(&'static str),
    /// If it was given.
    Given(&'static str),
}

/// A heading in the help of `service create` and `service update`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "`heading` describes the variants")]
pub enum Topic {
    Service,
    Container,
    Network,
    Storage,
    Placement,
    Health,
    Restarts,
    Schedules,
    Updates,
    Engine,
    Command,
}

/// A struct of the table. A row of another struct has no meaning for it.
pub trait Group {
    /// Its rows.
    fn rows(&self) -> &'static [Row];

    /// The value that was given.
    fn get(&self, row: &Row) -> Option<Value>;

    /// Replaces the value. It must be of the row's kind.
    fn put(&mut self, row: &Row, value: Option<Value>);

    /// Removes the texts that are empty, so that their defaults apply.
    fn remove_empty_texts(&mut self) {
        for row in self.rows() {
            if self.get(row) == Some(Value::Text(String::new())) {
                self.put(row, None);
            }
        }
    }
}

impl Row {
    /// What the columns that a row leaves out contain.
    pub(super) const BLANK: Self = Self {
        number: 0,
        field: "",
        kind: Kind::Text,
        default: || None,
        flag: "",
        short: None,
        value_name: "",
        help: "",
        topic: None,
        compose: "",
        docker: Docker::Absent,
        docker_since: 0,
        schema: 1,
        only: None,
    };

    /// Checks a value against the column `only`. An empty text passes, because it removes the setting.
    ///
    /// # Errors
    /// A message with the value and with what is expected.
    pub fn check(&self, value: &Value) -> Result<(), String> {
        match (self.only, value) {
            (Some((passes, expected)), Value::Text(text)) if !text.is_empty() && !passes(text) => {
                let what = self.flag.replace('-', " ");
                Err(format!("invalid {what} {text:?}: expected {expected}"))
            }
            _ => Ok(()),
        }
    }
}

impl Docker {
    /// The name of the field.
    #[must_use]
    pub fn name(self) -> Option<&'static str> {
        match self {
            Self::Absent => None,
            Self::Always(name) | Self::Filled(name) | Self::Given(name) => Some(name),
        }
    }
}

impl Topic {
    /// The text of the heading.
    #[must_use]
    pub fn heading(self) -> &'static str {
        match self {
            Self::Service => "Service and scaling",
            Self::Container => "Container",
            Self::Network => "Ports and networks",
            Self::Storage => "Mounts, secrets and configs",
            Self::Placement => "Resources and placement",
            Self::Health => "Health checks",
            Self::Restarts => "Stopping and restarting",
            Self::Schedules => "Schedules of jobs",
            Self::Updates => "Updates and rollbacks",
            Self::Engine => "Container engine options",
            Self::Command => "Registry, preview and waiting",
        }
    }
}
