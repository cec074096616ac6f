//! Go templates for `--format`, with Docker's functions and its `table`.
//!
//! Docker runs a template on Go's structs, and this module gets JSON. [`value`] restores the types: maps, times and
//! durations. The fields that JSON leaves out, and swarmlet's own, are found only by name. So `{{json .}}` stays as
//! Docker prints it, and no part of a template changes what another part prints.
//!
//! The library parses a template, but [`evaluator`] runs it: the library's values have neither types nor methods, and
//! its functions have no [`limits`].

mod evaluator;
mod functions;
mod limits;
mod printf;
#[cfg(test)]
mod tests;
mod times;
mod value;

use anyhow::anyhow;
use gotmpl::TemplateError;
use serde_json::Value as Json;

use self::evaluator::evaluate;
use self::limits::{BYTES_PER_STEP, Limit, MAX_ELSE_BRANCHES, MAX_SOURCE_BYTES, StepBudget};
use self::value::Value;

/// The key of a row's labels, which Docker's method `.Label "NAME"` reads.
pub(crate) const LABELS: &str = "LabelsByName";

/// The layout of Docker's tables.
const MIN_COLUMN: usize = 10;
const GAP: usize = 3;

/// A template with valid syntax.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Template {
    source: String,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Library(#[from] TemplateError),
    #[error("there is no field {0}")]
    MissingField(String),
    #[error("{0}")]
    Invalid(String),
    #[error("{0}: simplify the template, or use --format json")]
    Limit(Limit),
}

type Result<T, E = Error> = std::result::Result<T, E>;

impl Template {
    /// # Errors
    /// The syntax is invalid, or the template is too large.
    pub(crate) fn new(source: &str) -> Result<Self> {
        Self::check_size(source.len())?;
        parse(source)?;
        Ok(Self {
            source: source.to_owned(),
        })
    }

    /// # Errors
    /// A template of this size is too large.
    pub(crate) fn check_size(bytes: usize) -> Result<()> {
        if bytes > MAX_SOURCE_BYTES {
            return Err(Error::Limit(Limit::Source));
        }
        Ok(())
    }

    /// Whether the template has this field or function.
    pub(crate) fn mentions(&self, name: &str) -> bool {
        self.source
            .split(|char| !is_of_name(char))
            .any(|word| word == name)
    }

    /// Whether a list gets headers and columns.
    pub(crate) fn is_table(&self) -> bool {
        self.source.starts_with("table")
    }

    /// The line for one object of `inspect`, `info` or `events`. `docker` is Docker's form of it, and `fields` has the
    /// zero values of the fields that this form may lack.
    ///
    /// # Errors
    /// Neither form has a field, a function fails, or a limit is reached.
    pub(crate) fn line(&self, docker: &Json, fields: &Json, own: &Json) -> anyhow::Result<String> {
        let (template, mut budget) = (parse(&self.source)?, StepBudget::for_rows(0));
        let mut object = Value::from_json("", docker);
        object.apply_types("", "", fields);
        object.add_hidden(own);
        let mut run = |object: &Value| evaluate(&template, object, &[], &mut budget);
        let result = run(&object).or_else(|error| match error {
            Error::Limit(_) => Err(error),
            // The items of lists are not merged, because the two forms may order them differently.
            _ => run(&Value::from_json("", own)).map_err(|second| match second {
                Error::Limit(_) => second,
                _ => error,
            }),
        });
        result
            .map_err(|error| explain(&error, "run the command without --format to see the fields"))
    }

    /// The lines of a list. Each row has Docker's fields, and then swarmlet's. `header` has the title of a field's column.
    ///
    /// # Errors
    /// A row lacks a field, a function fails, or a limit is reached.
    pub(crate) fn rows(
        &self,
        rows: &[(Json, Json)],
        header: impl Fn(&str) -> String,
    ) -> anyhow::Result<String> {
        let table = self.source.strip_prefix("table");
        let source = table
            .unwrap_or(&self.source)
            .trim_matches(' ')
            .replace(r"\t", "\t")
            .replace(r"\n", "\n");
        let (template, mut budget) = (parse(&source)?, StepBudget::for_rows(rows.len()));
        let mut text = String::new();
        if table.is_some() {
            let words = source.split(|char| !is_of_name(char));
            let mut headers = Json::from_iter(words.map(|word| (word, header(word))));
            headers[LABELS] =
                Json::from_iter(source.split('"').map(|label| (label, label.to_uppercase())));
            let headers = Value::from_json("", &headers);
            // Docker ignores errors here too: every header is a string, even if its field is not.
            text = evaluate(
                &template,
                &headers,
                &functions::IGNORED_IN_HEADERS,
                &mut budget,
            )
            .unwrap_or_else(|_| "\n".to_owned());
        }
        for (docker, own) in rows {
            let mut row = Value::from_json("", docker);
            row.apply_types("", "", &Json::Null);
            row.add_hidden(own);
            text += &evaluate(&template, &row, &[], &mut budget).map_err(|error| {
                let names = docker.as_object().into_iter().flat_map(|row| row.keys());
                let known = names
                    .filter(|name| *name != LABELS)
                    .map(|name| format!(".{name}"));
                let known = Vec::from_iter(known).join(" ");
                explain(&error, &format!("use {known}, or a field of --format json"))
            })?;
        }
        if table.is_none() {
            return Ok(text);
        }
        align(&text, &mut budget).map_err(|error| explain(&error, ""))
    }
}

/// `DESIRED STATE` for `DesiredState`, and `TLS STATUS` for `TLSStatus`.
pub(crate) fn header(field: &str) -> String {
    let chars: Vec<char> = field.chars().collect();
    let begins_word = |at: usize| {
        at > 0
            && chars[at].is_uppercase()
            && (chars[at - 1].is_lowercase()
                || chars.get(at + 1).is_some_and(|next| next.is_lowercase()))
    };
    let letters = (0..chars.len()).flat_map(|at| {
        begins_word(at)
            .then_some(' ')
            .into_iter()
            .chain(chars[at].to_uppercase())
    });
    letters.collect()
}

fn is_of_name(char: char) -> bool {
    char.is_alphanumeric() || char == '_'
}

fn parse(source: &str) -> Result<gotmpl::Template> {
    if source.matches("else").count() > MAX_ELSE_BRANCHES {
        return Err(Error::Limit(Limit::ElseBranches));
    }
    Ok(gotmpl::Template::new("format").parse(source)?)
}

fn explain(error: &Error, advice_for_field: &str) -> anyhow::Error {
    match error {
        Error::MissingField(_) => anyhow!("invalid --format: {error}: {advice_for_field}"),
        _ => anyhow!("invalid --format: {error}"),
    }
}

/// Pads each cell that ends with a tab to the width of its column.
fn align(text: &str, budget: &mut StepBudget) -> Result<String> {
    let mut widths = Vec::new();
    for line in text.lines() {
        budget.spend(1)?;
        let Some((padded, _)) = line.rsplit_once('\t') else {
            continue;
        };
        for (column, cell) in padded.split('\t').enumerate() {
            budget.spend(1)?;
            widths.resize(widths.len().max(column + 1), MIN_COLUMN);
            widths[column] = usize::max(widths[column], cell.chars().count() + GAP);
        }
    }
    let mut aligned = String::new();
    for line in text.lines() {
        let mut cells = line.split('\t');
        let last = cells.next_back().unwrap_or_default();
        for (cell, width) in cells.zip(&widths) {
            budget.spend(width / BYTES_PER_STEP)?;
            aligned += cell;
            aligned += &" ".repeat(width - cell.chars().count());
        }
        aligned.extend([last, "\n"]);
    }
    Ok(aligned)
}
