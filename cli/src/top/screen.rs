//! Draws the model. A pure function of the model and the size of the terminal.
//!
//! Nothing is left out without a sign: a text that does not fit ends with `…`, and a list says how many rows are missing.

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::Span;
use swarmlet_core::model::{Timestamp, printable};

use super::balancer::EndpointLine;
use super::events::{event_line, time};
use super::hosts::{HostColumn, Share};
use super::layout::heights;
use super::log::LogView;
use super::model::{Level, Model};
use crate::output::{Row, usage::UsageRow};

/// A smaller terminal has no room for a table.
const LEAST: (u16, u16) = (40, 10);

/// Width of a host's column: enough for its percentages.
const HOST_WIDTH: usize = 26;

/// A narrower terminal needs its room for the cause of a failure, and shows CPU and memory only on request.
const WIDE: usize = 100;

/// Space between two columns of a table.
const GAP: usize = 2;

/// Ends a text that was cut off.
const MORE: &str = "…";

const OVERVIEW_KEYS: &str =
    "q quit  up/down service  l its log  s CPU and memory  left/right hosts";
const LOG_KEYS: &str = "q back  tab next task  up/down, page up/down, home/end scroll";

/// Draws everything.
pub(super) fn draw(model: &Model, area: Rect, buffer: &mut Buffer) {
    let mut screen = Screen {
        buffer,
        area,
        row: 0,
    };
    if area.width < LEAST.0 || area.height < LEAST.1 {
        let (width, height) = LEAST;
        screen.line(&format!("too small: {width}x{height} needed"), Style::new());
        return;
    }
    match &model.log {
        Some(log) => screen.log(log),
        None if model.shows_usage => screen.usage(model),
        None => screen.overview(model),
    }
    screen.row = screen.rows() - 1;
    let trouble = model.trouble.as_ref().or(model.no_events.as_ref());
    match (trouble, &model.log) {
        (Some(reason), _) => screen.line(&format!("OUT OF DATE: {reason}"), of(Level::Bad)),
        (None, Some(_)) => screen.line(LOG_KEYS, dim()),
        (None, None) if model.shows_usage => screen.line("q back  up/down service", dim()),
        (None, None) => screen.line(OVERVIEW_KEYS, dim()),
    }
}

/// Writes line by line.
struct Screen<'a> {
    buffer: &'a mut Buffer,
    area: Rect,
    /// The next row, counted from the top of the area.
    row: usize,
}

impl Screen<'_> {
    fn rows(&self) -> usize {
        self.area.height.into()
    }

    fn columns(&self) -> usize {
        self.area.width.into()
    }

    /// Writes at a column of the current row, and cuts the text off where it exceeds `width`.
    fn put(&mut self, column: usize, width: usize, text: &str, style: Style) {
        let width = width.min(self.columns().saturating_sub(column));
        let place = |offset: usize, start: u16| u16::try_from(offset).ok()?.checked_add(start);
        let place = (place(column, self.area.x), place(self.row, self.area.y));
        if let (Some(x), Some(y)) = place
            && self.row < self.rows()
            && width > 0
        {
            let text = printable(text);
            if Span::raw(text.trim_end()).width() <= width {
                self.buffer.set_stringn(x, y, text, width, style);
            } else {
                let (x, y) = self.buffer.set_stringn(x, y, text, width - 1, style);
                self.buffer.set_stringn(x, y, MORE, 1, style);
            }
        }
    }

    fn line(&mut self, text: &str, style: Style) {
        self.put(0, self.columns(), text, style);
        self.row += 1;
    }

    /// A line that separates two parts of the screen. `hidden` is the number of rows that the part has no room for.
    fn header(&mut self, text: &str, hidden: usize) {
        let (style, columns) = (
            Style::new().add_modifier(Modifier::REVERSED),
            self.columns(),
        );
        let sign = match hidden {
            0 => String::new(),
            _ => format!(" +{hidden} more"),
        };
        let width = columns.saturating_sub(sign.len());
        self.put(0, columns, &" ".repeat(columns), style);
        self.put(0, width, text, style);
        self.put(width, sign.len(), &sign, style.add_modifier(Modifier::BOLD));
        self.row += 1;
    }

    fn overview(&mut self, model: &Model) {
        let time = time(model.now) + " UTC";
        let width = self.columns().saturating_sub(time.len() + 1);
        self.put(
            0,
            width,
            &model.summary,
            Style::new().add_modifier(Modifier::BOLD),
        );
        self.put(width + 1, time.len(), &time, Style::new());
        self.row += 1;
        self.problems(model);
        let hosts = hosts_that_fit(self.columns());
        let shown = || model.hosts.iter().skip(model.first_host).take(hosts);
        let task_rows = |host: &HostColumn| words(&host.tasks, HOST_WIDTH - GAP).len();
        let wanted = [
            1 + model.services.len().max(1),
            3 + shown().map(task_rows).max().unwrap_or_default(),
            1 + model.endpoints.len().max(1),
            usize::MAX,
        ];
        let [services, hosts, endpoints, events] = heights(self.rows() - 1 - self.row, wanted);
        self.services(model, services);
        self.hosts(&shown().collect::<Vec<_>>(), hosts, model);
        self.endpoints(model, endpoints);
        self.events(model, events);
    }

    /// They get at most a third of the rows that the other parts can spare.
    fn problems(&mut self, model: &Model) {
        let room = self.rows().saturating_sub(LEAST.1.into()) / 3;
        for (position, (text, level)) in model.problems.iter().enumerate().take(room) {
            match model.problems.len() - position {
                left @ 2.. if position + 1 == room => {
                    self.line(&format!("+{left} more problems"), dim())
                }
                _ => self.line(text, of(*level)),
            }
        }
    }

    fn services(&mut self, model: &Model, height: usize) {
        let end = self.row + height;
        let rows: Vec<[&str; 5]> = model
            .services
            .iter()
            .map(|line| {
                [
                    line.name.as_str(),
                    &line.tasks,
                    &line.cpu,
                    &line.memory,
                    &line.state,
                ]
            })
            .collect();
        let headers = ["SERVICE", "TASKS", "CPU", "MEMORY", "STATE"];
        let mut widths = widths(headers, &rows, [self.columns() / 2, 30, 10, 10, 0]);
        if self.columns() < WIDE {
            widths[2..4].fill(0);
        }
        let header = row(headers, widths);
        let room = height.saturating_sub(1);
        self.header(&format!("  {header}"), rows.len().saturating_sub(room));
        if rows.is_empty() {
            self.line(
                "  no services yet: create one with `swarmlet service create`",
                dim(),
            );
        }
        // The selected line stays visible.
        let selected = model.selected();
        let first = (selected + 1).saturating_sub(room);
        for (position, cells) in rows.iter().enumerate().skip(first).take(room) {
            let mark = if position == selected { "> " } else { "  " };
            let style = of(model.services[position].level);
            let text = format!("{mark}{}", row(*cells, widths));
            self.line(&text, style);
        }
        self.row = end;
    }

    fn hosts(&mut self, hosts: &[&HostColumn], height: usize, model: &Model) {
        let end = self.row + height;
        let top = self.row;
        self.header("", 0);
        for (position, host) in hosts.iter().enumerate() {
            let column = position * HOST_WIDTH;
            let width = HOST_WIDTH - GAP;
            let reversed = of(host.level).add_modifier(Modifier::REVERSED | Modifier::BOLD);
            let share = |name: &str, share: Share| {
                let used = share
                    .used
                    .map_or("  - ".to_owned(), |used| format!("{used:>3}%"));
                format!("{name} {used}  reserved {:>3}%", share.reserved)
            };
            let mut lines = vec![
                (format!("{} {}", host.name, host.state), reversed),
                (share("cpu", host.cpu), Style::new()),
                (share("mem", host.memory), Style::new()),
            ];
            lines.extend(
                words(&host.tasks, width)
                    .into_iter()
                    .map(|(text, level)| (text, of(level))),
            );
            let surplus = lines.len().saturating_sub(height);
            lines.truncate(height);
            if surplus > 0
                && let Some((text, _)) = lines.get_mut(3..).and_then(<[_]>::last_mut)
            {
                let more = format!(" +{surplus} lines");
                *text = fitted(text, width - more.len()) + &more;
            }
            for (offset, (text, style)) in lines.iter().enumerate() {
                self.row = top + offset;
                self.put(column, width, text, *style);
            }
        }
        let hidden = model.hosts.len() - hosts.len();
        if hidden > 0 && height > 0 {
            let text = format!("+{hidden}");
            self.row = top;
            let column = self.columns().saturating_sub(text.len());
            self.put(
                column,
                text.len(),
                &text,
                Style::new().add_modifier(Modifier::REVERSED),
            );
        }
        self.row = end;
    }

    fn endpoints(&mut self, model: &Model, height: usize) {
        let end = self.row + height;
        let cells: Vec<[String; 7]> = model.endpoints.iter().map(EndpointLine::cells).collect();
        let rows: Vec<[&str; 7]> = cells
            .iter()
            .map(|cells| cells.each_ref().map(String::as_str))
            .collect();
        let title = format!("BALANCER OF {}", model.balancer_of);
        let headers = [
            "PORT",
            title.as_str(),
            "OPEN",
            "NEW",
            "FAILED",
            "CONNECT",
            "STATE",
        ];
        // Only names are cut: a part of a port or of a number would be read as another one.
        let mut most = [usize::MAX; 7];
        most[1] = 24;
        let widths = widths(headers, &rows, most);
        let room = height.saturating_sub(1);
        self.header(&row(headers, widths), rows.len().saturating_sub(room));
        if rows.is_empty() {
            self.line("no published ports", dim());
        }
        for (cells, line) in rows.iter().zip(&model.endpoints).take(room) {
            let level = if line.failed > 0 {
                Level::Bad
            } else {
                line.level
            };
            self.line(&row(*cells, widths), of(level));
        }
        self.row = end;
    }

    fn events(&mut self, model: &Model, height: usize) {
        self.header("EVENTS", 0);
        let room = height.saturating_sub(1);
        let first = model.events.len().saturating_sub(room);
        for event in model.events.iter().skip(first) {
            let (text, level) = event_line(event);
            self.line(
                &format!("{} {text}", time(Timestamp(event.at_ms))),
                of(level),
            );
        }
    }

    /// The containers of the selected service.
    fn usage(&mut self, model: &Model) {
        let rows = model
            .services
            .get(model.selected())
            .into_iter()
            .flat_map(|it| &it.containers);
        let cells = Vec::from_iter(rows.map(Row::cells));
        let (table, room) = (
            crate::output::columns(UsageRow::HEADERS, &cells),
            self.rows().saturating_sub(2),
        );
        let mut lines = table.lines();
        self.header(
            lines.next().unwrap_or_default(),
            cells.len().saturating_sub(room),
        );
        lines
            .take(room)
            .for_each(|text| self.line(text, Style::new()));
    }

    fn log(&mut self, log: &LogView) {
        let task = log.task();
        self.header(
            &format!(
                "LOG of {} ({} of {}), {}",
                task.name,
                log.place(),
                log.service,
                task.state
            ),
            0,
        );
        let (room, width) = (self.rows().saturating_sub(2), self.columns());
        let mut rows: Vec<String> = Vec::new();
        let end = log.end.as_ref().filter(|_| log.below == 0);
        rows.extend(end.map(|end| format!("[{end}]")));
        for line in log.lines.iter().rev().skip(log.below) {
            if rows.len() >= room {
                break;
            }
            let chars: Vec<char> = line.chars().collect();
            let parts = chars.chunks(width).rev();
            let before = rows.len();
            rows.extend(parts.map(|part| part.iter().collect()));
            if rows.len() == before {
                rows.push(String::new());
            }
        }
        rows.truncate(room);
        for text in rows.iter().rev() {
            self.line(text, Style::new());
        }
    }
}

fn hosts_that_fit(columns: usize) -> usize {
    // The last column needs no space after it.
    ((columns + GAP) / HOST_WIDTH).max(1)
}

/// Widths of the columns of a table: as wide as the widest cell, up to a limit.
fn widths<const N: usize>(headers: [&str; N], rows: &[[&str; N]], most: [usize; N]) -> [usize; N] {
    let mut widths = headers.map(|header| printable(header).chars().count());
    for cells in rows {
        for ((width, cell), most) in widths.iter_mut().zip(cells).zip(most) {
            *width = (*width).max(printable(cell).chars().count().min(most));
        }
    }
    widths
}

/// One line of a table. The last cell is not cut off.
fn row<const N: usize>(cells: [&str; N], widths: [usize; N]) -> String {
    let mut line = String::new();
    for (position, (cell, width)) in cells.into_iter().zip(widths).enumerate() {
        if position + 1 == N {
            line.push_str(cell);
        } else if width > 0 {
            let text = fitted(cell, width);
            line.push_str(&format!("{text:<width$}", width = width + GAP));
        }
    }
    line
}

/// A text of at most `width` characters.
fn fitted(text: &str, width: usize) -> String {
    let text = printable(text);
    match text.chars().count() > width {
        true => {
            text.chars()
                .take(width.saturating_sub(1))
                .collect::<String>()
                + MORE
        }
        false => text.into_owned(),
    }
}

/// Puts names into lines. Names with different levels are on different lines, so that each line has one colour.
fn words(names: &[(String, Level)], width: usize) -> Vec<(String, Level)> {
    let mut lines: Vec<(String, Level)> = Vec::new();
    for (name, level) in names {
        match lines.last_mut() {
            Some((line, of)) if of == level && line.len() + 1 + name.len() <= width => {
                line.push(' ');
                line.push_str(name);
            }
            _ => lines.push((name.clone(), *level)),
        }
    }
    lines
}

fn of(level: Level) -> Style {
    match level {
        Level::Bad => Style::new().fg(Color::Red),
        Level::Busy => Style::new().fg(Color::Yellow),
        Level::Good => Style::new(),
    }
}

fn dim() -> Style {
    Style::new().add_modifier(Modifier::DIM)
}
