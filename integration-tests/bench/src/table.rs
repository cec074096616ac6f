//! The results of one comparison: a value for each row, figure and round.

use crate::{
    chart::{Bar, Panel},
    summary::{Summary, ratios, three_figures},
};

/// A column: a measured quantity with its unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Figure {
    /// Has ratios and a plot.
    Compared(&'static str),
    /// Has only its summary.
    Shown(&'static str),
    /// A count, which is added up over all rounds. A median would hide a rare failure.
    Total(&'static str),
}

/// The results of one turn. A figure without ratios may occur several times.
pub(crate) type Sample = Vec<(Figure, f64)>;

struct Value {
    row: String,
    round: u32,
    figure: Figure,
    value: f64,
}

pub(crate) struct Table {
    pub(crate) name: String,
    about: String,
    pub(crate) rows: Vec<String>,
    /// The first row of each pair is divided by the second.
    pub(crate) ratios: Vec<(String, String)>,
    pub(crate) rounds: u32,
    /// Rounds that were discarded because the machine was busy.
    pub(crate) repeated: u32,
    /// The processors that other programs used in the busiest round.
    pub(crate) others: f64,
    /// Rows with the reasons.
    pub(crate) failures: Vec<(String, String)>,
    values: Vec<Value>,
}

impl Figure {
    fn name(self) -> &'static str {
        let (Self::Compared(name) | Self::Shown(name) | Self::Total(name)) = self;
        name
    }
}

impl Table {
    pub(crate) fn new(name: &str, about: &str) -> Self {
        Self {
            name: name.to_owned(),
            about: about.to_owned(),
            rows: Vec::new(),
            ratios: Vec::new(),
            rounds: 0,
            repeated: 0,
            others: 0.0,
            failures: Vec::new(),
            values: Vec::new(),
        }
    }

    pub(crate) fn add_round(&mut self, samples: Vec<(String, Sample)>, others: f64) {
        let round = self.rounds;
        for (row, sample) in samples {
            let value = |(figure, value)| Value {
                row: row.clone(),
                round,
                figure,
                value,
            };
            self.values.extend(sample.into_iter().map(value));
            if !self.rows.contains(&row) {
                self.rows.push(row);
            }
        }
        self.rounds += 1;
        self.others = self.others.max(others);
    }

    pub(crate) fn to_markdown(&self) -> String {
        let figures = self.figures();
        let line = |head: &str, cell: &dyn Fn(Figure) -> String| {
            let cells: Vec<String> = figures.iter().map(|figure| cell(*figure)).collect();
            format!("| {head} | {} |\n", cells.join(" | "))
        };
        let mut text = format!("## {}\n\n{}\n\n", self.name, self.about);
        text += &line("", &|figure| figure.name().to_owned());
        text += &format!("|---|{}\n", "--:|".repeat(figures.len()));
        for row in &self.rows {
            text += &line(row, &|figure| self.cell(row, figure));
        }
        for (own, other) in &self.ratios {
            if self.rows.contains(own) && self.rows.contains(other) {
                let head = format!("**{own} / {other}**");
                text += &line(&head, &|figure| self.ratio(own, other, figure));
            }
        }
        text += &format!(
            "\nRounds: {}, and {} discarded. Other programs used at most {:.2} processors.\n\n",
            self.rounds, self.repeated, self.others
        );
        for (row, reason) in &self.failures {
            text += &format!("FAILED: {row}: {reason}\n\n");
        }
        text
    }

    /// Lines of `table,row,round,figure,value`.
    pub(crate) fn to_csv(&self) -> String {
        let line = |it: &Value| {
            let (table, figure, round) = (&self.name, it.figure.name(), it.round + 1);
            format!(
                "\"{table}\",\"{}\",{round},\"{figure}\",{}\n",
                it.row, it.value
            )
        };
        self.values.iter().map(line).collect()
    }

    /// A plot for each compared figure.
    pub(crate) fn panels(&self) -> Vec<Panel> {
        let panel = |figure: Figure| {
            let bar = |row: &String| {
                Some(Bar {
                    label: row.clone(),
                    summary: Summary::of(self.of(row, figure).map(|it| it.value))?,
                    own: self.ratios.iter().any(|(own, _)| own == row),
                })
            };
            Panel {
                title: format!("{}: {}", self.name, figure.name()),
                bars: self.rows.iter().filter_map(bar).collect(),
            }
        };
        let figures = self.figures().into_iter();
        let compared = figures.filter(|it| matches!(it, Figure::Compared(_)));
        compared.map(panel).collect()
    }

    /// In the order of their first values.
    fn figures(&self) -> Vec<Figure> {
        let mut figures = Vec::new();
        for value in &self.values {
            if !figures.contains(&value.figure) {
                figures.push(value.figure);
            }
        }
        figures
    }

    fn of(&self, row: &str, figure: Figure) -> impl Iterator<Item = &Value> {
        self.values
            .iter()
            .filter(move |it| it.row == row && it.figure == figure)
    }

    fn cell(&self, row: &str, figure: Figure) -> String {
        let values: Vec<f64> = self.of(row, figure).map(|it| it.value).collect();
        match figure {
            Figure::Total(_) if !values.is_empty() => format!("{:.0}", values.iter().sum::<f64>()),
            _ => summarise(&values),
        }
    }

    fn ratio(&self, own: &str, other: &str, figure: Figure) -> String {
        if !matches!(figure, Figure::Compared(_)) {
            return String::new();
        }
        let series = |row| -> Vec<Option<f64>> {
            let value = |round| Some(self.of(row, figure).find(|it| it.round == round)?.value);
            (0..self.rounds).map(value).collect()
        };
        match ratios(&series(own), &series(other)) {
            Ok(ratios) => summarise(&ratios),
            Err(error) => error.to_string(),
        }
    }
}

fn summarise(values: &[f64]) -> String {
    match (values, Summary::of(values.iter().copied())) {
        (_, None) => "–".to_owned(),
        ([value], _) => three_figures(*value),
        (_, Some(summary)) => summary.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three rounds. The row `other` has no turn in the second one, and the row `broken` in none.
    fn table() -> Table {
        let mut table = Table::new("requests", "Small ones.");
        table.rows = ["own", "other", "broken"].map(String::from).into();
        let pair = |other: &str| ("own".to_owned(), other.to_owned());
        table.ratios = vec![pair("other"), pair("broken"), pair("left out")];
        let turn = |row: &str, rate, failed| {
            let sample = vec![
                (Figure::Compared("rate"), rate),
                (Figure::Total("failed"), failed),
            ];
            (row.to_owned(), sample)
        };
        table.add_round(vec![turn("own", 10.0, 0.0), turn("other", 20.0, 0.0)], 0.01);
        table.add_round(vec![turn("own", 90.0, 3.0)], 0.05);
        table.add_round(vec![turn("other", 10.0, 0.0), turn("own", 30.0, 0.0)], 0.0);
        table.failures.push(("broken".into(), "no answer".into()));
        table
    }

    #[test]
    fn a_table_has_summaries_totals_and_the_ratios_of_each_round() {
        let expected = "## requests\n\nSmall ones.\n\n\
            |  | rate | failed |\n|---|--:|--:|\n\
            | own | 30.0 (10.0-90.0) | 3 |\n\
            | other | 15.0 (10.0-20.0) | 0 |\n\
            | broken | – | – |\n\
            | **own / other** | 1.75 (0.50-3.00) |  |\n\
            | **own / broken** | – |  |\n\n\
            Rounds: 3, and 0 discarded. Other programs used at most 0.05 processors.\n\n\
            FAILED: broken: no answer\n\n";
        assert_eq!(table().to_markdown(), expected);
    }

    #[test]
    fn the_raw_data_and_the_plot_have_the_same_values() {
        let table = table();
        assert!(
            table
                .to_csv()
                .contains("\"requests\",\"own\",2,\"rate\",90\n")
        );
        let panels = table.panels();
        let bars = panels.iter().flat_map(|panel| &panel.bars);
        let bars: Vec<_> = bars
            .map(|bar| (&*bar.label, bar.summary.median, bar.own))
            .collect();
        assert_eq!(bars, [("own", 30.0, true), ("other", 15.0, false)]);
    }
}
