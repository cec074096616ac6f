//! Makes the `tail` of a query count lines. Runtimes count *pieces*: they split a line after [`MAX_LINE`] bytes.
//!
//! A first pass reads the last pieces, and keeps only their times and whether they end a line. Usually each of them is a
//! line, and the query stays as it is. Otherwise the pass is repeated with more pieces until it has the start of the
//! first wanted line, and the log is read from that time on.
//!
//! If a pass fails, or the lines are too many or too long, the runtime's own count applies.
//!
//! [`MAX_LINE`]: super::log::MAX_LINE

use std::future::ready;

use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, TryStreamExt};

use super::RuntimeError;
use super::log::{LogLine, LogQuery, LogStream};

/// A first pass over more lines would delay the first line by seconds.
const MAX_LINES: u64 = 10_000;

/// The pieces of one pass. Their records take 1 MiB, and stand for up to 1 GiB of log.
const MAX_PIECES: u64 = 1 << 16;

/// Lines of the other stream may lie between two pieces of a line.
const MARGIN: u64 = 16;

type Lines = BoxStream<'static, Result<LogLine, RuntimeError>>;

/// What the count of lines needs to know about a piece.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Piece {
    at_ns: u64,
    stream: LogStream,
    ends_line: bool,
}

impl Piece {
    pub(crate) fn of(line: &LogLine) -> Self {
        Self {
            at_ns: line.at_ns,
            stream: line.stream,
            ends_line: line.data.ends_with(b"\n"),
        }
    }
}

/// Remembers which streams are in the middle of a line.
#[derive(Debug, Clone, Copy, Default)]
struct OpenLines([bool; 2]);

impl OpenLines {
    /// Takes the next piece, and returns whether it continues a line.
    fn continues(&mut self, piece: Piece) -> bool {
        std::mem::replace(&mut self.0[piece.stream as usize], !piece.ends_line)
    }
}

/// The positions of the pieces that begin a line.
pub(crate) fn line_starts(pieces: impl Iterator<Item = Piece>) -> Vec<usize> {
    let mut open = OpenLines::default();
    let starts = pieces
        .enumerate()
        .filter(|(_, piece)| !open.continues(*piece));
    starts.map(|(position, _)| position).collect()
}

/// Where the wanted lines are.
struct Span {
    since_ns: u64,
    until_ns: u64,
    /// The number of earlier lines that begin at `since_ns` or later.
    skipped: usize,
    /// The streams whose first pieces from `since_ns` on continue an earlier line.
    open: OpenLines,
}

/// Answers a query. `read` counts pieces.
pub(super) fn whole_lines(
    query: LogQuery,
    read: impl Fn(LogQuery) -> Lines + Send + Sync + 'static,
) -> Lines {
    let Some(lines) = query.tail.filter(|lines| (1..=MAX_LINES).contains(lines)) else {
        return read(query);
    };
    let stream = async move {
        let Some(span) = find(lines, &read).await else {
            return read(query);
        };
        let end = (!query.follow).then_some(span.until_ns);
        let pieces = read(LogQuery {
            since_ns: span.since_ns,
            until_ns: query.until_ns.into_iter().chain(end).min(),
            tail: None,
            ..query
        });
        let Span {
            mut skipped,
            mut open,
            ..
        } = span;
        let mut is_wanted = [false; 2];
        let wanted = pieces.try_filter(move |line| {
            let is_wanted = &mut is_wanted[line.stream as usize];
            if !open.continues(Piece::of(line)) {
                *is_wanted = skipped == 0 && line.at_ns >= query.since_ns;
                skipped = skipped.saturating_sub(1);
            }
            ready(*is_wanted)
        });
        wanted.boxed()
    };
    stream.flatten_stream().boxed()
}

/// Finds the last lines; `None` if the runtime's count is right, or must do.
async fn find(lines: u64, read: &(impl Fn(LogQuery) -> Lines + Sync)) -> Option<Span> {
    let mut window = lines + MARGIN;
    while window <= MAX_PIECES {
        let query = LogQuery {
            tail: Some(window),
            ..LogQuery::default()
        };
        let limit = usize::try_from(window).ok()?;
        let pieces = read(query).take(limit).map_ok(|line| Piece::of(&line));
        let pieces: Vec<Piece> = pieces.try_collect().await.ok()?;
        let starts = line_starts(pieces.iter().copied());
        let first = starts.len().saturating_sub(usize::try_from(lines).ok()?);
        let start = *starts.get(first)?;
        if starts.len() - first == pieces.len() - start {
            return None;
        }
        let since_ns = pieces[start..].iter().map(|piece| piece.at_ns).min()?;
        // The first piece of a full window may continue a line, or follow others of the same time.
        if pieces.len() < limit || pieces[0].at_ns < since_ns {
            let mut open = OpenLines::default();
            for piece in pieces.iter().filter(|piece| piece.at_ns < since_ns) {
                open.continues(*piece);
            }
            let earlier = starts[..first].iter();
            return Some(Span {
                since_ns,
                until_ns: pieces.iter().map(|piece| piece.at_ns).max()?,
                skipped: earlier
                    .filter(|&&start| pieces[start].at_ns >= since_ns)
                    .count(),
                open,
            });
        }
        window *= 4;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use LogStream::{Stderr, Stdout};

    /// The text of the last lines of a log, from a runtime that counts pieces.
    async fn tail(log: &[(u64, LogStream, &'static str)], lines: u64) -> String {
        let log = log.to_vec();
        let read = move |query: LogQuery| {
            let first = log
                .len()
                .saturating_sub(query.tail.map_or(usize::MAX, |tail| tail as usize));
            let wanted = log[first..]
                .iter()
                .filter(|(at_ns, ..)| query.wants(*at_ns));
            let pieces = wanted.map(|&(at_ns, stream, text)| {
                Ok(LogLine {
                    at_ns,
                    stream,
                    data: text.into(),
                    details: String::new(),
                })
            });
            futures_util::stream::iter(Vec::from_iter(pieces)).boxed()
        };
        let query = LogQuery {
            tail: Some(lines),
            ..LogQuery::default()
        };
        let text = |line: Result<LogLine, _>| String::from_utf8(line.unwrap().data.into()).unwrap();
        whole_lines(query, read).map(text).collect().await
    }

    #[tokio::test]
    async fn a_line_counts_once_however_many_pieces_it_has() {
        // Docker gives all pieces the time of the first one. Other runtimes give each its own, or several lines the same.
        let clocks: [fn(u64, u64) -> u64; 3] =
            [|line, _| line, |line, piece| line * 1000 + piece, |_, _| 7];
        for clock in clocks {
            for pieces in [0, 1, 15, 16, 17, 300] {
                let mut log = Vec::from_iter((0..40).map(|line| (clock(line, 0), Stdout, "old\n")));
                log.extend((0..pieces).map(|piece| (clock(40, piece), Stdout, "x")));
                log.extend([
                    (clock(40, pieces), Stdout, "y\n"),
                    (clock(41, 0), Stdout, "last"),
                ]);
                let long = "x".repeat(pieces as usize) + "y\n";
                assert_eq!(tail(&log[..log.len() - 1], 1).await, long);
                assert_eq!(tail(&log, 0).await, "");
                assert_eq!(tail(&log, 1).await, "last");
                assert_eq!(tail(&log, 3).await, format!("old\n{long}last"));
                assert_eq!(
                    tail(&log, 99).await,
                    format!("{}{long}last", "old\n".repeat(40))
                );
            }
        }
    }

    #[tokio::test]
    async fn the_rest_of_an_earlier_line_is_left_out() {
        for second_piece in [1, 3] {
            let log = [
                (1, Stdout, "a"),
                (2, Stderr, "error\n"),
                (second_piece, Stdout, "b\n"),
                (4, Stdout, "c\n"),
            ];
            assert_eq!(tail(&log, 2).await, "error\nc\n");
            assert_eq!(tail(&log, 3).await, "aerror\nb\nc\n");
        }
    }
}
