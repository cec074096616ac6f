//! Writes the report of every benchmark: a page, a plot and the raw data.

use std::{env, fs, path::Path};

use anyhow::{Context, Result};

use swarmlet_test_support::machine::Machine;

use crate::{chart::Chart, table::Table};

/// What a benchmark is about.
#[derive(Clone, Copy)]
pub(crate) struct Subject {
    /// The name of the report's files.
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    /// The last section of the page.
    pub(crate) method: &'static str,
}

pub(crate) struct Report {
    subject: Subject,
    machine: Machine,
    /// The versions of the measured programs.
    pub(crate) programs: Vec<String>,
    pub(crate) tables: Vec<Table>,
}

impl Report {
    pub(crate) fn new(subject: Subject) -> Result<Self> {
        Ok(Self {
            subject,
            machine: Machine::look()?,
            programs: Vec::new(),
            tables: Vec::new(),
        })
    }

    /// Writes `NAME.md`, `NAME.csv` and, if a table compares anything, `NAME.svg`.
    pub(crate) fn write(&self, directory: &Path) -> Result<()> {
        let Subject {
            name,
            title,
            method,
        } = self.subject;
        let write = |extension: &str, text: &str| {
            let path = directory.join(format!("{name}.{extension}"));
            let written = fs::create_dir_all(directory).and_then(|()| fs::write(&path, text));
            written.with_context(|| format!("cannot write {}", path.display()))
        };
        let values: String = self.tables.iter().map(Table::to_csv).collect();
        write("csv", &format!("table,row,round,figure,value\n{values}"))?;

        let chart = Chart {
            title: title.to_owned(),
            note: "Bars: medians. Whiskers: minimum and maximum of all rounds.".to_owned(),
            panels: self.tables.iter().flat_map(Table::panels).collect(),
        };
        let mut tables: String = self.tables.iter().map(Table::to_markdown).collect();
        if !chart.panels.is_empty() {
            write("svg", &chart.to_svg())?;
            tables += &format!("![Plot]({name}.svg)\n\n");
        }
        let quote = |word: String| {
            if word.contains(' ') {
                format!("'{word}'")
            } else {
                word
            }
        };
        let arguments: Vec<String> = env::args().skip(1).map(quote).collect();
        let page = format!(
            "# {title}\n\nWritten by `bench {}`. {}\n\n- {}\n\n\
             Values are the median (minimum-maximum) of all rounds, and counts are their sum. Ratios compare values of \
             the same round. A row with \"again\" is a second turn of the same program: its ratio shows the noise.\n\n\
             {tables}{method}",
            arguments.join(" "),
            self.machine.describe()?,
            self.programs.join("\n- "),
        );
        write("md", &page)
    }
}
