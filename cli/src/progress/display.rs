//! Displays progress on a terminal (lines that are updated in place) or in a file (one line for each change).

use std::collections::BTreeSet;
use std::io::IsTerminal;

use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use swarmlet_core::model::printable;
use swarmlet_core::verdict::{Report, Verdict};

use super::lines;
use crate::args::WaitFlags;
use crate::waiting;

/// What a line stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// A task of the only service, as in Docker.
    Tasks,
    /// A service.
    Services,
}

/// Displays progress and remembers the last state.
pub(super) struct Display {
    output: Output,
    layout: Layout,
    last: Vec<Report>,
    /// Each task of an update may bring the same advice again.
    printed_advice: BTreeSet<String>,
}

enum Output {
    Terminal(Terminal),
    Lines,
    Nothing,
}

struct Terminal {
    bars: MultiProgress,
    lines: Vec<ProgressBar>,
}

impl Display {
    /// Detects whether stderr is a terminal.
    pub(super) fn new(layout: Layout, flags: &WaitFlags) -> Self {
        let output = match flags.quiet {
            true => Output::Nothing,
            false if std::io::stderr().is_terminal() => Output::Terminal(Terminal {
                bars: MultiProgress::with_draw_target(ProgressDrawTarget::stderr()),
                lines: Vec::new(),
            }),
            false => Output::Lines,
        };
        Self {
            output,
            layout,
            last: Vec::new(),
            printed_advice: BTreeSet::new(),
        }
    }

    /// Displays the newest progress. The services have the same order each time.
    pub(super) fn update(&mut self, reports: &[Report]) {
        if self.last != reports {
            self.show_changes(reports);
        }
        if matches!(self.output, Output::Lines) && waiting::is_line_due() {
            let mut lines = lines::outlooks(self.layout, reports);
            // Managers of version 0.2 send none.
            if lines.is_empty() {
                lines.push(self.standing());
            }
            for line in lines {
                eprintln!("{line}");
            }
        }
    }

    fn show_changes(&mut self, reports: &[Report]) {
        match &mut self.output {
            Output::Nothing => {}
            Output::Terminal(terminal) => terminal.show(&lines::screen(self.layout, reports)),
            Output::Lines => {
                for (position, report) in reports.iter().enumerate() {
                    for line in lines::changes(self.layout, self.last.get(position), report) {
                        eprintln!("{line}");
                    }
                }
                for line in lines::advice(self.layout, reports) {
                    if self.printed_advice.insert(line.clone()) {
                        eprintln!("{line}");
                    }
                }
            }
        }
        self.last = reports.to_vec();
    }

    /// The progress of the first service that has not converged, in one line.
    pub(super) fn standing(&self) -> String {
        let mut reports = self.last.iter();
        match reports.find(|report| report.verdict != Verdict::Converged) {
            Some(report) => lines::standing(self.layout, report),
            None => "the managers have not reported a result yet".to_owned(),
        }
    }

    /// The lines that are updated in place, which other output must not overwrite.
    pub(super) fn bars(&self) -> Option<&MultiProgress> {
        match &self.output {
            Output::Terminal(terminal) => Some(&terminal.bars),
            Output::Lines | Output::Nothing => None,
        }
    }

    /// Stops updating and leaves the last output on the terminal.
    pub(super) fn end(&mut self) {
        if let Output::Terminal(terminal) = &self.output {
            for line in &terminal.lines {
                line.abandon();
            }
        }
    }
}

impl Terminal {
    fn show(&mut self, texts: &[String]) {
        waiting::note_output();
        while self.lines.len() > texts.len() {
            if let Some(line) = self.lines.pop() {
                self.bars.remove(&line);
            }
        }
        while self.lines.len() < texts.len() {
            let line = self.bars.add(ProgressBar::new_spinner());
            // This cannot fail: the template is a valid constant. The default style would also
            // do.
            line.set_style(
                ProgressStyle::with_template("{wide_msg}")
                    .unwrap_or_else(|_| ProgressStyle::default_spinner()),
            );
            self.lines.push(line);
        }
        for (line, text) in self.lines.iter().zip(texts) {
            line.set_message(printable(text).to_string());
        }
    }
}
