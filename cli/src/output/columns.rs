//! Columns in Docker's format: three spaces apart, and the last one without padding.

use std::borrow::Cow;

use swarmlet_core::model::printable;

/// Space between two columns.
const GAP: usize = 3;

/// Formats headers and rows as one text. Each row is one line, even if a cell contains a newline.
pub(crate) fn columns(headers: &[&str], rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<Cow<'_, str>>> = rows
        .iter()
        .map(|row| row.iter().map(|cell| printable(cell)).collect())
        .collect();
    let width = |text: &str| text.chars().count();
    let widths: Vec<usize> = headers
        .iter()
        .enumerate()
        .map(|(column, header)| {
            let cells = rows.iter().filter_map(|row| row.get(column));
            cells
                .map(|cell| width(cell))
                .chain([width(header)])
                .max()
                .unwrap_or(0)
        })
        .collect();
    let line = |cells: &mut dyn Iterator<Item = &str>| {
        let mut text = String::new();
        for (cell, column) in cells.zip(&widths) {
            text.push_str(cell);
            text.extend(std::iter::repeat_n(' ', column + GAP - width(cell)));
        }
        text.truncate(text.trim_end().len());
        text.push('\n');
        text
    };
    let mut text = line(&mut headers.iter().copied());
    for row in &rows {
        text.push_str(&line(&mut row.iter().map(|cell| &**cell)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_one_line() {
        let rows = [vec!["a\nb".to_owned(), "\u{1b}c".to_owned()]];
        assert_eq!(columns(&["A", "B"], &rows), "A      B\na\\nb   \\u001bc\n");
    }

    #[test]
    fn cells_line_up() {
        let rows = vec![
            vec!["1".to_owned(), "ä".to_owned(), "x".to_owned()],
            vec!["12345".to_owned(), String::new(), String::new()],
        ];
        assert_eq!(
            columns(&["ID", "NAME", "PORTS"], &rows),
            "ID      NAME   PORTS\n1       ä      x\n12345\n"
        );
    }
}
