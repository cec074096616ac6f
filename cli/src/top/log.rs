//! The log of a task on the screen.

use std::collections::VecDeque;

use swarmlet_core::model::TaskId;
use swarmlet_proto::v1;
use swarmlet_proto::v1::read_logs_response::Kind;

use super::services::LoggedTask;
use crate::output::plain;

/// Number of lines that can be scrolled back to.
const KEPT: usize = 5000;

/// The log that is shown.
#[derive(Debug)]
pub(super) struct LogView {
    pub(super) service: String,
    /// The tasks of the service whose logs can be read; never empty.
    tasks: Vec<LoggedTask>,
    position: usize,
    pub(super) lines: VecDeque<String>,
    /// How many lines below the screen are not shown.
    pub(super) below: usize,
    /// Why there are no more lines.
    pub(super) end: Option<String>,
}

impl LogView {
    /// The log of the first task; `None` if there is no task.
    pub(super) fn open(service: &str, tasks: Vec<LoggedTask>) -> Option<Self> {
        (!tasks.is_empty()).then(|| Self {
            service: service.to_owned(),
            tasks,
            position: 0,
            lines: VecDeque::new(),
            below: 0,
            end: None,
        })
    }

    pub(super) fn task(&self) -> &LoggedTask {
        &self.tasks[self.position]
    }

    /// For people: `2 of 5`.
    pub(super) fn place(&self) -> String {
        format!("{} of {}", self.position + 1, self.tasks.len())
    }

    /// Shows the next task of the service, and returns it.
    pub(super) fn next(&mut self) -> TaskId {
        self.position = (self.position + 1) % self.tasks.len();
        self.lines.clear();
        self.below = 0;
        self.end = None;
        self.task().id.clone()
    }

    pub(super) fn add(&mut self, lines: Vec<String>) {
        if self.below > 0 {
            // The lines on the screen stay where they are.
            self.below += lines.len();
        }
        self.lines.extend(lines);
        let surplus = self.lines.len().saturating_sub(KEPT);
        self.lines.drain(..surplus);
        self.below = self.below.min(self.lines.len().saturating_sub(1));
    }

    /// Scrolls towards the beginning of the log.
    pub(super) fn back(&mut self, lines: usize) {
        let last = self.lines.len().saturating_sub(1);
        self.below = self.below.saturating_add(lines).min(last);
    }

    /// Scrolls towards the end of the log.
    pub(super) fn forth(&mut self, lines: usize) {
        self.below = self.below.saturating_sub(lines);
    }
}

/// The lines of a message, without what would disturb the screen.
pub(super) fn text_lines(message: v1::ReadLogsResponse) -> Vec<String> {
    match message.kind {
        Some(Kind::Lines(lines)) => {
            let lines = lines.lines.iter();
            lines
                .map(|line| plain(&String::from_utf8_lossy(&line.data)))
                .collect()
        }
        Some(Kind::Warning(text)) => vec![format!("[incomplete log: {text}]")],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(lines: usize) -> LogView {
        let task = LoggedTask {
            id: TaskId::from_random(1),
            name: "web.1".to_owned(),
            state: "failed".to_owned(),
        };
        let mut view = LogView::open("web", vec![task]).unwrap();
        view.add((0..lines).map(|number| number.to_string()).collect());
        view
    }

    #[test]
    fn escape_sequences_are_removed() {
        for (text, expected) in [
            ("plain\n", "plain"),
            ("\u{1b}[1;31mred\u{1b}[0m text\r\n", "red text"),
            ("a\tb", "a    b"),
            ("cut \u{1b}[3", "cut "),
            ("\u{1b}7saved", "saved"),
            ("a\rb\u{9b}", r"a\rb\u009b"),
        ] {
            assert_eq!(plain(text), expected, "{text:?}");
        }
    }

    #[test]
    fn the_lines_on_the_screen_stay_while_others_come() {
        let mut view = view(100);
        assert_eq!(view.below, 0);
        view.add(vec!["new".to_owned()]);
        assert_eq!(view.below, 0, "the end is followed");
        view.back(10);
        view.add(vec!["newer".to_owned(); 5]);
        assert_eq!(view.below, 15);
        view.forth(100);
        assert_eq!(view.below, 0);
        view.back(usize::MAX);
        assert_eq!(view.below, view.lines.len() - 1);
        view.add(vec!["flood".to_owned(); KEPT]);
        assert_eq!(view.lines.len(), KEPT);
        assert!(view.below < KEPT);
    }
}
