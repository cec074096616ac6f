//! Log lines in Docker's format:
//!
//! ```text
//! 2026-11-23T03:20:08.000000001Z ng.1.50qe8lfnxaxk@worker1    | a line
//! ```

use std::collections::BTreeMap;

use serde::Serialize;
use swarmlet_core::moment::rfc3339;
use swarmlet_proto::v1;

/// Displayed length of an identifier.
const SHORT: usize = 12;

/// Nodes split a line after this many bytes. A shorter piece without a line feed is the end of a container's output.
const PIECE_BYTES: usize = 16 << 10;

/// The memory for all lines that wait for their end, to become one JSON object each. A line that needs more is shortened.
const MAX_JOINED_BYTES: usize = 16 << 20;

/// Format of the lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct LogStyle {
    /// Show the time of each line.
    pub(crate) timestamps: bool,
    /// Show the attributes that the logging driver adds.
    pub(crate) details: bool,
    /// Show full identifiers.
    pub(crate) no_trunc: bool,
    /// Hide the tasks' identifiers.
    pub(crate) no_task_ids: bool,
    /// Show identifiers instead of names.
    pub(crate) no_resolve: bool,
    /// The prefix of each line.
    pub(crate) form: LogForm,
}

/// The prefix of each line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum LogForm {
    /// The task and its node.
    #[default]
    Pretty,
    /// No prefix.
    Raw,
    /// Each line is a field of a JSON object.
    Json,
}

/// The output stream of a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Out {
    /// The standard output of the tasks.
    Stdout,
    /// The standard error of the tasks.
    Stderr,
}

/// Formats log lines.
#[derive(Debug, Default)]
pub(crate) struct LogLines {
    style: LogStyle,
    /// Number of digits of the largest slot.
    slot_width: usize,
    sources: BTreeMap<String, v1::LogSource>,
    /// For each output, the task whose last line is still incomplete.
    open: [Option<String>; 2],
    /// For JSON: the incomplete lines, by task and stream.
    joined: BTreeMap<(String, i32), JoinedLine>,
}

/// The pieces of a line so far.
#[derive(Debug)]
struct JoinedLine {
    first: v1::LogLine,
    text: Vec<u8>,
    omitted_bytes: usize,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Record<'a> {
    time: String,
    stream: &'static str,
    #[serde(rename = "ServiceID")]
    service: &'a str,
    #[serde(rename = "TaskID")]
    task: &'a str,
    name: &'a str,
    #[serde(rename = "NodeID")]
    node: &'a str,
    hostname: &'a str,
    message: String,
    details: &'a str,
}

impl LogLines {
    /// Creates a formatter with this style.
    pub(crate) fn new(style: LogStyle) -> Self {
        Self {
            style,
            ..Self::default()
        }
    }

    /// Records the number of tasks.
    pub(crate) fn header(&mut self, header: &v1::LogHeader) {
        self.slot_width = header.replicas.to_string().len();
    }

    /// Records a task whose lines may follow.
    pub(crate) fn source(&mut self, source: v1::LogSource) {
        self.sources.insert(source.task_id.clone(), source);
    }

    /// Formats a line and selects its output.
    pub(crate) fn line(&mut self, line: &v1::LogLine) -> (Out, Vec<u8>) {
        if self.style.form == LogForm::Json {
            let whole = self.join(line).map(|whole| self.json(&whole));
            return (Out::Stdout, whole.unwrap_or_default());
        }
        let out = out_of(line);
        let mut text = Vec::with_capacity(line.data.len() + 80);
        let open = self.open[out as usize].take();
        let goes_on = open.as_deref() == Some(line.task_id.as_str());
        if open.is_some() && !goes_on {
            // The rest of the incomplete line may never come, or comes later.
            text.push(b'\n');
        }
        if !goes_on {
            text.extend_from_slice(self.prefix(line).as_bytes());
        }
        text.extend_from_slice(&line.data);
        if !line.data.ends_with(b"\n") {
            self.open[out as usize] = Some(line.task_id.clone());
        }
        (out, text)
    }

    /// Terminates incomplete lines, so that other text can follow.
    pub(crate) fn end(&mut self) -> [(Out, Vec<u8>); 2] {
        if self.style.form == LogForm::Json {
            let lines = std::mem::take(&mut self.joined).into_values();
            let objects = lines.flat_map(|line| self.json(&line)).collect();
            return [(Out::Stdout, objects), (Out::Stderr, Vec::new())];
        }
        let rest = |open: Option<String>| open.map(|_| b"\n".to_vec()).unwrap_or_default();
        let [stdout, stderr] = std::mem::take(&mut self.open);
        if self.style.form == LogForm::Raw {
            return [(Out::Stdout, Vec::new()), (Out::Stderr, Vec::new())];
        }
        [(Out::Stdout, rest(stdout)), (Out::Stderr, rest(stderr))]
    }

    fn prefix(&self, line: &v1::LogLine) -> String {
        let mut text = String::new();
        if self.style.timestamps {
            text = rfc3339(line.at_ns) + " ";
        }
        let source = self.sources.get(&line.task_id);
        match (self.style.form, source) {
            (LogForm::Pretty, Some(source)) => {
                text += &self.name(source);
                text += "    | ";
                if self.style.details {
                    text += &line.details;
                    text.push(' ');
                }
            }
            (_, Some(source)) if self.style.details => {
                text += &format!(
                    "swarmlet.node.id={},swarmlet.service.id={},swarmlet.task.id={}",
                    source.node_id,
                    source.service_id,
                    task_of(source)
                );
                if !line.details.is_empty() {
                    text.push(',');
                    text += &line.details;
                }
                text.push(' ');
            }
            _ => {}
        }
        text
    }

    /// The task's name, such as `ng.1.50qe8lfnxaxk@worker1`, padded to the width
    /// of the largest slot.
    fn name(&self, source: &v1::LogSource) -> String {
        let mut name = if self.style.no_resolve {
            format!("{}.{}", source.service_id, source.slot)
        } else {
            source.task_name.clone()
        };
        if !self.style.no_task_ids {
            name.push('.');
            let id = task_of(source);
            let length = if self.style.no_trunc { id.len() } else { SHORT };
            name += id.get(..length).unwrap_or(id);
        }
        let node = if self.style.no_resolve || source.hostname.is_empty() {
            &source.node_id
        } else {
            &source.hostname
        };
        let padding = self
            .slot_width
            .saturating_sub(source.slot.to_string().len());
        format!("{name}@{node}{}", " ".repeat(padding))
    }

    /// Adds a piece to its line, and returns the line if that is complete.
    fn join(&mut self, piece: &v1::LogLine) -> Option<JoinedLine> {
        let held: usize = self.joined.values().map(|line| line.text.len()).sum();
        let key = (piece.task_id.clone(), piece.stream);
        let mut line = self.joined.remove(&key).unwrap_or_else(|| JoinedLine {
            first: piece.clone(),
            text: Vec::new(),
            omitted_bytes: 0,
        });
        let text = piece.data.strip_suffix(b"\n").unwrap_or(&piece.data);
        if line.text.is_empty()
            || (line.omitted_bytes == 0 && held + text.len() <= MAX_JOINED_BYTES)
        {
            line.text.extend_from_slice(text);
        } else {
            line.omitted_bytes += text.len();
        }
        if piece.data.ends_with(b"\n") || piece.data.len() < PIECE_BYTES {
            return Some(line);
        }
        self.joined.insert(key, line);
        None
    }

    fn json(&self, whole: &JoinedLine) -> Vec<u8> {
        let line = &whole.first;
        let nobody = v1::LogSource::default();
        let source = self.sources.get(&line.task_id).unwrap_or(&nobody);
        let text = String::from_utf8_lossy(&whole.text);
        let message = match whole.omitted_bytes {
            0 => text.into_owned(),
            omitted => format!("{text} [shortened by {omitted} bytes]"),
        };
        let record = Record {
            time: rfc3339(line.at_ns),
            stream: match out_of(line) {
                Out::Stdout => "stdout",
                Out::Stderr => "stderr",
            },
            service: &source.service_id,
            task: self
                .sources
                .get(&line.task_id)
                .map_or(line.task_id.as_str(), task_of),
            name: &source.task_name,
            node: &source.node_id,
            hostname: &source.hostname,
            message,
            details: &line.details,
        };
        // This cannot fail: the record contains only text.
        let mut json = serde_json::to_vec(&record).unwrap_or_default();
        json.push(b'\n');
        json
    }
}

fn out_of(line: &v1::LogLine) -> Out {
    match line.stream() {
        v1::LogStream::Stderr => Out::Stderr,
        v1::LogStream::Stdout | v1::LogStream::Unspecified => Out::Stdout,
    }
}

/// The task that wrote the lines. Those of a sidecar come with another identifier.
fn task_of(source: &v1::LogSource) -> &str {
    match source.main_task_id.as_str() {
        "" => &source.task_id,
        main => main,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(style: LogStyle) -> LogLines {
        let mut lines = LogLines::new(style);
        lines.header(&v1::LogHeader { replicas: 10 });
        for (task, slot, hostname) in [
            ("50qe8lfnxaxkzzzzzzzzzzzzz", 1, "worker1"),
            ("9jkasdfghjklzzzzzzzzzzzzz", 10, "w2"),
        ] {
            lines.source(v1::LogSource {
                task_id: task.to_owned(),
                task_name: format!("ng.{slot}"),
                main_task_id: String::new(),
                service_id: "svc".to_owned(),
                node_id: format!("node-of-{hostname}"),
                hostname: hostname.to_owned(),
                slot,
            });
        }
        lines
    }

    fn line(task: u8, text: &str, stream: v1::LogStream) -> v1::LogLine {
        v1::LogLine {
            task_id: match task {
                1 => "50qe8lfnxaxkzzzzzzzzzzzzz".to_owned(),
                _ => "9jkasdfghjklzzzzzzzzzzzzz".to_owned(),
            },
            at_ns: 1_700_000_000_123_456_789,
            stream: stream.into(),
            data: text.as_bytes().to_vec().into(),
            details: "tier=web".to_owned(),
        }
    }

    #[track_caller]
    fn check(style: LogStyle, expected: [&str; 2]) {
        let mut lines = lines(style);
        for (task, expected) in [1, 10].into_iter().zip(expected) {
            let (out, text) = lines.line(&line(task, "text\n", v1::LogStream::Stdout));
            assert_eq!(out, Out::Stdout);
            assert_eq!(String::from_utf8(text).unwrap(), expected);
        }
    }

    #[test]
    fn lines_look_as_dockers() {
        let plain = LogStyle::default();
        check(
            plain,
            [
                "ng.1.50qe8lfnxaxk@worker1     | text\n",
                "ng.10.9jkasdfghjkl@w2    | text\n",
            ],
        );
        check(
            LogStyle {
                timestamps: true,
                details: true,
                no_task_ids: true,
                ..plain
            },
            [
                "2023-11-14T22:13:20.123456789Z ng.1@worker1     | tier=web text\n",
                "2023-11-14T22:13:20.123456789Z ng.10@w2    | tier=web text\n",
            ],
        );
        check(
            LogStyle {
                no_trunc: true,
                no_resolve: true,
                ..plain
            },
            [
                "svc.1.50qe8lfnxaxkzzzzzzzzzzzzz@node-of-worker1     | text\n",
                "svc.10.9jkasdfghjklzzzzzzzzzzzzz@node-of-w2    | text\n",
            ],
        );
        let raw = LogStyle {
            form: LogForm::Raw,
            ..plain
        };
        check(raw, ["text\n", "text\n"]);
        check(
            LogStyle {
                details: true,
                ..raw
            },
            [
                "swarmlet.node.id=node-of-worker1,swarmlet.service.id=svc,\
                 swarmlet.task.id=50qe8lfnxaxkzzzzzzzzzzzzz,tier=web text\n",
                "swarmlet.node.id=node-of-w2,swarmlet.service.id=svc,\
                 swarmlet.task.id=9jkasdfghjklzzzzzzzzzzzzz,tier=web text\n",
            ],
        );
    }

    #[test]
    fn json_has_one_object_to_a_line() {
        let mut lines = lines(LogStyle {
            form: LogForm::Json,
            ..LogStyle::default()
        });
        let (out, text) = lines.line(&line(1, "say \"x\"\n", v1::LogStream::Stderr));
        assert_eq!(out, Out::Stdout);
        assert_eq!(
            String::from_utf8(text).unwrap(),
            "{\"Time\":\"2023-11-14T22:13:20.123456789Z\",\"Stream\":\"stderr\",\
             \"ServiceID\":\"svc\",\"TaskID\":\"50qe8lfnxaxkzzzzzzzzzzzzz\",\"Name\":\"ng.1\",\
             \"NodeID\":\"node-of-worker1\",\"Hostname\":\"worker1\",\
             \"Message\":\"say \\\"x\\\"\",\"Details\":\"tier=web\"}\n"
        );
    }

    #[test]
    fn json_joins_the_pieces_of_a_line_up_to_a_limit() {
        let mut lines = lines(LogStyle {
            form: LogForm::Json,
            ..LogStyle::default()
        });
        let message = |json: &[u8]| {
            let object: serde_json::Value = serde_json::from_slice(json).unwrap();
            object["Message"].as_str().unwrap().to_owned()
        };
        let mut say = |task, text: &str| lines.line(&line(task, text, v1::LogStream::Stdout)).1;
        let piece = "x".repeat(PIECE_BYTES);
        assert_eq!(say(1, &piece), b"");
        assert_eq!(message(&say(2, "other\n")), "other");
        assert_eq!(message(&say(1, "end\n")), format!("{piece}end"));
        assert_eq!(message(&say(1, "no line feed")), "no line feed");
        for _ in 0..1025 {
            assert_eq!(say(1, &piece), b"");
        }
        let huge = message(&say(1, "end\n"));
        assert_eq!(&huge[MAX_JOINED_BYTES..], " [shortened by 16387 bytes]");
        say(2, &piece);
        assert_eq!(message(&lines.end()[0].1), piece);
    }

    #[test]
    fn long_lines_are_put_together_and_streams_kept_apart() {
        let mut lines = lines(LogStyle::default());
        let mut say = |task, text, stream| {
            let (out, text) = lines.line(&line(task, text, stream));
            (out, String::from_utf8(text).unwrap())
        };
        let (stdout, stderr) = (v1::LogStream::Stdout, v1::LogStream::Stderr);
        let first = "ng.1.50qe8lfnxaxk@worker1     | ";
        assert_eq!(
            say(1, "begin", stdout),
            (Out::Stdout, format!("{first}begin"))
        );
        assert_eq!(
            say(1, "err\n", stderr),
            (Out::Stderr, format!("{first}err\n"))
        );
        assert_eq!(say(1, " end\n", stdout), (Out::Stdout, " end\n".to_owned()));
        assert_eq!(say(1, "cut", stdout).1, format!("{first}cut"));
        let other = say(2, "x\n", stdout).1;
        assert_eq!(other, "\nng.10.9jkasdfghjkl@w2    | x\n");
        say(1, "open", stdout);
        let [(_, stdout), (_, stderr)] = lines.end();
        assert_eq!((stdout, stderr), (b"\n".to_vec(), Vec::new()));
    }
}
