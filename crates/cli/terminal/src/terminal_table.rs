//! Tables for people: aligned with spaces, and with colors.

use model::escape;

use crate::color::{self, Color};
use crate::output;

/// A row: one text for each column, and the color of the row.
pub struct Row {
    /// The texts.
    pub cells: Vec<String>,
    /// `None` for the default color.
    pub color: Option<Color>,
}

/// Prints a table. Columns without any text are left out.
pub fn print(header: &[&str], rows: Vec<Row>) {
    output::write_bytes(render(header, rows, color::is_enabled()).as_bytes());
}

fn render(header: &[&str], rows: Vec<Row>, has_colors: bool) -> String {
    let mut lines = vec![Row {
        cells: header.iter().map(|title| (*title).to_owned()).collect(),
        color: Some(Color::Bold),
    }];
    lines.extend(rows);
    for line in &mut lines {
        for cell in &mut line.cells {
            *cell = escape::cell(cell).into_owned();
        }
    }
    let widths: Vec<usize> = (0..header.len())
        .map(|column| width(lines.iter().skip(1), column, header[column]))
        .collect();
    let format = |line: &Row| {
        let cells = line.cells.iter().zip(&widths);
        let padded = cells.filter(|(_, width)| **width > 0);
        let text: String = padded
            .map(|(cell, width)| format!("{cell:<width$}  "))
            .collect();
        match line.color.filter(|_| has_colors) {
            Some(color) => color.paint(text.trim_end()) + "\n",
            None => text.trim_end().to_owned() + "\n",
        }
    };
    lines.iter().map(format).collect()
}

/// The width of a column; 0 if no row has a text in it.
fn width<'a>(rows: impl Iterator<Item = &'a Row>, column: usize, title: &str) -> usize {
    let cells = rows.filter_map(|row| row.cells.get(column));
    match cells.map(|cell| cell.chars().count()).max() {
        Some(0) => 0,
        widest => widest.unwrap_or(0).max(title.chars().count()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_columns_are_left_out() {
        let row = |cells: [&str; 3], color| Row {
            cells: cells.map(str::to_owned).to_vec(),
            color,
        };
        let rows = || {
            vec![
                row(["a.service", "", "failed"], Some(Color::Red)),
                row(["longer.service", "", "x\x1b"], None),
            ]
        };
        let header = ["UNIT", "SINCE", "STATE"];
        let expected = "UNIT            STATE\na.service       failed\nlonger.service  x\\u001b\n";
        assert_eq!(render(&header, rows(), false), expected);
        let colored = render(&header, rows(), true);
        assert!(
            colored.contains("\x1b[1;31ma.service       failed\x1b[0m\n"),
            "{colored}"
        );
        assert_eq!(render(&header, Vec::new(), false), "UNIT  SINCE  STATE\n");
    }
}
