//! Shows consecutive ports as one range. Specifications and reports store each port separately.

use std::fmt;

use super::ports::PortSpec;

/// Consecutive ports. Its text is `9000-9009`, or `9000` for one port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortRange {
    /// The lowest port.
    pub first: u16,
    /// The highest port.
    pub last: u16,
}

/// Published ports that differ only in their consecutive numbers. Its text is `9000-9009:80-89/tcp`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublishedRange<'a> {
    /// The first port, whose options all have.
    pub port: &'a PortSpec,
    /// The ports on the nodes; 0 if they are not chosen yet.
    pub published: PortRange,
    /// The ports inside the container.
    pub targets: PortRange,
}

impl PortRange {
    /// Whether `next` follows `port` in a range.
    #[must_use]
    pub fn is_next(port: u16, next: u16) -> bool {
        port.checked_add(1) == Some(next)
    }

    /// From the number of the first item to that of the last one; 0 without items.
    pub fn of<T>(run: &[T], number: impl Fn(&T) -> u16) -> Self {
        Self {
            first: run.first().map_or(0, &number),
            last: run.last().map_or(0, &number),
        }
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            write!(f, "{}", self.first)
        } else {
            write!(f, "{}-{}", self.first, self.last)
        }
    }
}

impl fmt::Display for PublishedRange<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.port.published != 0 {
            write!(f, "{}:", self.published)?;
        }
        write!(f, "{}/{}", self.targets, self.port.protocol)
    }
}

impl PortSpec {
    /// Joins the ports that form a range, wherever they are in the list. A range has the place of its earliest port.
    pub fn ranges(ports: &[Self]) -> impl Iterator<Item = PublishedRange<'_>> {
        let mut sorted = Vec::from_iter(ports.iter().enumerate());
        sorted.sort_by_key(|(_, port)| (port.protocol, port.address, port.published, port.target));
        let runs = sorted.chunk_by(|&(_, one), &(_, next)| {
            let (published, target) = (next.published, next.target);
            PortRange::is_next(one.target, target)
                && (PortRange::is_next(one.published, published)
                    || (one.published, published) == (0, 0))
                && *next
                    == Self {
                        published,
                        target,
                        ..one.clone()
                    }
        });
        let mut ranges = Vec::from_iter(runs.map(|run| {
            let range = PublishedRange {
                port: run[0].1,
                published: PortRange::of(run, |(_, port)| port.published),
                targets: PortRange::of(run, |(_, port)| port.target),
            };
            (run.iter().map(|&(place, _)| place).min(), range)
        }));
        ranges.sort_by_key(|&(place, _)| place);
        ranges.into_iter().map(|(_, range)| range)
    }
}
