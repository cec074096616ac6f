//! Chooses what a kept log holds: the last lines, within [`MAX_BYTES`].
//!
//! Lines of up to [`MAX_LINE`] bytes stay whole, and the oldest ones go first. Longer lines share the room that those
//! leave, and lose their end if it is too small. A huge line therefore takes the place of [`LEAST`] bytes only.

use std::collections::VecDeque;

use bytes::Bytes;
use swarmlet_core::logs::kept::MAX_BYTES;

use crate::runtime::log::{LogLine, LogStream, MAX_LINE};

/// The room of a long line in a full log: enough to recognise it, and for its mark.
const LEAST: usize = 256;

/// The room for the mark of a shortened line.
const MARK: usize = 64;

/// Collects the pieces of a log, in a few times [`MAX_BYTES`] of memory.
#[derive(Debug, Default)]
pub(super) struct LastLines {
    lines: VecDeque<Line>,
    /// The unfinished line of each stream.
    open: [Option<Line>; 2],
    /// The bytes that were added since the lines last fitted.
    added: usize,
}

#[derive(Debug)]
struct Line {
    at_ns: u64,
    stream: LogStream,
    /// The beginning of the line, without the line feed.
    text: Vec<u8>,
    /// The length before it was shortened, without the line feed.
    length: usize,
    has_line_feed: bool,
}

impl Line {
    fn is_long(&self) -> bool {
        self.length > MAX_LINE
    }

    fn least_room(&self) -> usize {
        if self.is_long() {
            LEAST
        } else {
            self.length + 1
        }
    }

    /// Shortens it to this room, between two characters. Returns the room that it needs then.
    fn shorten(&mut self, room: usize) -> usize {
        let mut end = room - MARK;
        if end < self.text.len() {
            let is_inside_character = |end: usize| self.text[end] & 0xc0 == 0x80;
            end = (end - 3..=end)
                .rfind(|&end| !is_inside_character(end))
                .unwrap_or(end);
            self.text.truncate(end);
            self.text.shrink_to_fit();
        }
        self.text.len() + MARK
    }

    fn into_pieces(mut self) -> impl Iterator<Item = LogLine> {
        let omitted = self.length - self.text.len();
        if omitted > 0 {
            self.text
                .extend(format!(" [shortened by {omitted} bytes]").bytes());
        }
        self.text.extend(self.has_line_feed.then_some(b'\n'));
        let text = Bytes::from(self.text);
        (0..text.len()).step_by(MAX_LINE).map(move |start| LogLine {
            at_ns: self.at_ns,
            stream: self.stream,
            data: text.slice(start..text.len().min(start + MAX_LINE)),
            details: String::new(),
        })
    }
}

impl LastLines {
    pub(super) fn push(&mut self, piece: &LogLine) {
        let open = &mut self.open[piece.stream as usize];
        let line = open.get_or_insert_with(|| Line {
            at_ns: piece.at_ns,
            stream: piece.stream,
            text: Vec::new(),
            length: 0,
            has_line_feed: false,
        });
        let text = piece.data.strip_suffix(b"\n");
        line.has_line_feed = text.is_some();
        let text = text.unwrap_or(&piece.data);
        line.length += text.len();
        if line.text.len() < MAX_BYTES {
            line.text.extend_from_slice(text);
        }
        if let Some(line) = open.take_if(|line| line.has_line_feed) {
            self.added += line.text.len() + 1;
            self.lines.push_back(line);
        }
        if self.added > MAX_BYTES {
            self.fit();
        }
    }

    pub(super) fn into_pieces(mut self) -> impl Iterator<Item = LogLine> {
        self.lines
            .extend(self.open.iter_mut().filter_map(Option::take));
        self.fit();
        self.lines.into_iter().flat_map(Line::into_pieces)
    }

    fn fit(&mut self) {
        self.added = 0;
        let mut needed: usize = self.lines.iter().map(Line::least_room).sum();
        while let Some(oldest) = self.lines.pop_front_if(|_| needed > MAX_BYTES) {
            needed -= oldest.least_room();
        }
        let mut long: Vec<&mut Line> = self
            .lines
            .iter_mut()
            .filter(|line| line.is_long())
            .collect();
        // What a shorter line leaves of its share goes to the longer ones.
        long.sort_by_key(|line| std::cmp::Reverse(line.text.len()));
        let mut room = MAX_BYTES - needed + long.len() * LEAST;
        while let Some(line) = long.pop() {
            room -= line.shorten(room / (long.len() + 1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(lines: &[String]) -> Vec<String> {
        let mut last = LastLines::default();
        for line in lines {
            for piece in format!("{line}\n").as_bytes().chunks(MAX_LINE) {
                last.push(&LogLine {
                    at_ns: 1,
                    stream: LogStream::Stdout,
                    data: Bytes::copy_from_slice(piece),
                    details: String::new(),
                });
                let held: usize = last.lines.iter().map(|line| line.text.len()).sum();
                assert!(held <= 2 * MAX_BYTES);
            }
        }
        let text: Vec<u8> = last.into_pieces().flat_map(|piece| piece.data).collect();
        assert!(text.len() <= MAX_BYTES);
        String::from_utf8(text)
            .unwrap()
            .lines()
            .map(str::to_owned)
            .collect()
    }

    #[test]
    fn a_long_line_stays_whole_if_there_is_room() {
        let lines = [
            "cause".to_owned(),
            "x".repeat(200_000),
            String::new(),
            "y".repeat(MAX_LINE),
        ];
        assert_eq!(kept(&lines), lines);
    }

    #[test]
    fn huge_lines_are_shortened_and_push_out_no_others() {
        for (short, huge) in [(1, 1), (990, 1), (900, 50)] {
            let mut lines = Vec::from_iter((0..short).map(|number| format!("{number:250}")));
            lines.extend(vec!["€".repeat(133_333); huge]);
            let kept = kept(&lines);
            assert_eq!((kept.len(), &kept[..short]), (lines.len(), &lines[..short]));
            for line in &kept[short..] {
                let (start, mark) = line.split_once(" [").unwrap();
                assert_eq!(
                    mark,
                    format!("shortened by {} bytes]", 399_999 - start.len())
                );
                assert!(start.len() > 180);
            }
        }
    }

    #[test]
    fn the_oldest_of_too_many_ordinary_lines_go() {
        let lines = Vec::from_iter((0..1000).map(|number| format!("{number:1023}")));
        assert_eq!(kept(&lines), lines[744..]);
    }
}
