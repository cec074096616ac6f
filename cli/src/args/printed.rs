//! Flags for the form in which lists and objects are printed.

use std::ffi::OsStr;

use clap::builder::{PossibleValue, TypedValueParser, ValueParserFactory};
use clap::{Arg, Args, Command, ValueEnum};

use crate::template::Template;

/// The value of `--format` in the commands in which Docker takes templates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OutputFormat {
    Table,
    Json,
    Template(Template),
}

impl std::str::FromStr for OutputFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "table" | "pretty" => Ok(Self::Table),
            "json" => Ok(Self::Json),
            _ if text.contains("{{") => Template::new(text)
                .map(Self::Template)
                .map_err(|error| error.to_string()),
            _ => Err("expected table, json, or a Go template such as '{{.Name}}'".to_owned()),
        }
    }
}

/// Accepts a template too, but names `table` and `json` for help and for the completion of shells.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FormatParser;

impl TypedValueParser for FormatParser {
    type Value = OutputFormat;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<OutputFormat, clap::Error> {
        // clap's own message would repeat the whole value.
        Template::check_size(value.len()).map_err(|error| {
            clap::Error::raw(
                clap::error::ErrorKind::ValueValidation,
                format!("invalid --format: {error}"),
            )
        })?;
        str::parse::<OutputFormat>.parse_ref(command, arg, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(
            ["table", "json"].map(PossibleValue::new).into_iter(),
        ))
    }
}

impl ValueParserFactory for OutputFormat {
    type Parser = FormatParser;

    fn value_parser() -> FormatParser {
        FormatParser
    }
}

/// Flags of commands that print a list.
#[derive(Debug, Clone, Args)]
pub(crate) struct ListFlags {
    /// Print only ids
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Print as table or json, or with a Go template
    #[arg(long, default_value = "table")]
    pub(crate) format: OutputFormat,
}

/// Flags of commands that print a list of tasks.
#[derive(Debug, Clone, Args)]
pub(crate) struct TaskListFlags {
    /// Do not shorten ids, errors and images
    #[arg(long)]
    pub(crate) no_trunc: bool,
    /// Show the ids of services and nodes instead of their names
    #[arg(long)]
    pub(crate) no_resolve: bool,
    #[command(flatten)]
    pub(crate) list: ListFlags,
}

/// Flags of `inspect`.
#[derive(Debug, Clone, Args)]
pub(crate) struct InspectFlags {
    /// Print readable text
    #[arg(long)]
    pretty: bool,
    /// Print as table (readable text) or json, or with a Go template
    #[arg(short, long, default_value = "json", conflicts_with = "pretty")]
    format: OutputFormat,
}

impl InspectFlags {
    /// Whether to print text for people instead of JSON.
    pub(crate) fn for_people(&self) -> bool {
        self.pretty || self.format == OutputFormat::Table
    }

    pub(crate) fn template(&self) -> Option<&Template> {
        match &self.format {
            OutputFormat::Template(template) => Some(template),
            OutputFormat::Table | OutputFormat::Json => None,
        }
    }
}

/// `swarmlet inspect`.
#[derive(Debug, Args)]
pub(crate) struct InspectArgs {
    /// Print as json, or with a Go template
    #[arg(short, long, default_value = "json")]
    pub(crate) format: OutputFormat,
    /// Inspect only objects of this type
    #[arg(long = "type", value_enum, value_name = "TYPE")]
    pub(crate) kind: Option<ObjectType>,
    /// Id, id prefix or name
    #[arg(required = true, value_name = "OBJECT")]
    pub(crate) names: Vec<String>,
}

/// The values of `inspect --type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ObjectType {
    Network,
    Service,
    Task,
    Node,
}
