//! Formats tables with tabs, byte for byte as fleet 1.0 does: scripts split the rows at tabs.
//!
//! The algorithm is that of Go's `text/tabwriter` with minwidth 0, tabwidth 8, padding 1 and a tab
//! as the padding character. Control characters in cells are [escaped](escape::cell).

use std::borrow::Cow;

use model::escape;

/// Number of characters between tab stops.
const TAB_WIDTH: usize = 8;

/// Formats rows, one per line. All rows must have the same number of cells.
pub fn render(rows: &[Vec<String>]) -> String {
    GrowingTable::default().render(rows)
}

/// Formats rows below a header.
pub fn with_header<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let mut lines = vec![header.map(str::to_owned).to_vec()];
    lines.extend(rows.into_iter().map(Vec::from));
    render(&lines)
}

/// A table that is printed row by row. A column is as wide as its longest cell so far.
#[derive(Debug, Default)]
pub struct GrowingTable {
    widths: Vec<usize>,
}

impl GrowingTable {
    /// Formats more rows.
    pub fn render(&mut self, rows: &[Vec<String>]) -> String {
        let escaped = escape_cells(rows);
        let needed = column_widths(&escaped);
        self.widths.resize(needed.len().max(self.widths.len()), 0);
        for (width, needed) in self.widths.iter_mut().zip(needed) {
            *width = needed.max(*width);
        }
        escaped
            .iter()
            .map(|row| format_row(row, &self.widths))
            .collect()
    }
}

fn escape_cells(rows: &[Vec<String>]) -> Vec<Vec<Cow<'_, str>>> {
    rows.iter()
        .map(|row| row.iter().map(|cell| escape::cell(cell)).collect())
        .collect()
}

/// The width of each column: its longest cell and one character, rounded up to a tab stop.
fn column_widths(rows: &[Vec<Cow<'_, str>>]) -> Vec<usize> {
    let columns = rows.first().map_or(0, Vec::len);
    let longest = |column: usize| {
        rows.iter()
            .filter_map(|row| row.get(column))
            .map(|cell| length(cell))
            .max()
    };
    (0..columns)
        .map(|column| (longest(column).unwrap_or(0) + 1).next_multiple_of(TAB_WIDTH))
        .collect()
}

fn format_row(row: &[Cow<'_, str>], widths: &[usize]) -> String {
    let last = row.len().saturating_sub(1);
    let mut text = String::new();
    for (index, (cell, width)) in row.iter().zip(widths).enumerate() {
        text.push_str(cell);
        if index < last {
            let tabs = (width - length(cell)).div_ceil(TAB_WIDTH);
            text.extend(std::iter::repeat_n('\t', tabs));
        }
    }
    text + "\n"
}

fn length(cell: &str) -> usize {
    cell.chars().count()
}

#[cfg(test)]
mod tests {
    use super::render;

    fn table(rows: &[&[&str]]) -> String {
        let rows: Vec<Vec<String>> = rows
            .iter()
            .map(|row| row.iter().map(|cell| (*cell).to_owned()).collect())
            .collect();
        render(&rows)
    }

    #[test]
    fn a_header_without_rows_and_empty_cells() {
        assert_eq!(
            table(&[&["UNIT", "MACHINE", "ACTIVE", "SUB"]]),
            "UNIT\tMACHINE\tACTIVE\tSUB\n"
        );
        assert_eq!(table(&[&["UNIT", "SUB"], &["a", ""]]), "UNIT\tSUB\na\t\n");
        assert_eq!(table(&[]), "");
    }

    #[test]
    fn columns_of_a_growing_table_only_widen() {
        let rows = |cells: [&str; 2]| vec![cells.map(str::to_owned).to_vec()];
        let mut table = super::GrowingTable::default();
        assert_eq!(table.render(&rows(["a", "b"])), "a\tb\n");
        assert_eq!(table.render(&rows(["aaaaaaaa", "b"])), "aaaaaaaa\tb\n");
        assert_eq!(table.render(&rows(["a", "b"])), "a\t\tb\n");
        assert_eq!(table.render(&[]), "");
    }

    #[test]
    fn tabs_in_cells_are_escaped() {
        assert_eq!(table(&[&["a\tb\x1b[2J", "x"]]), "a\\u0009b\\u001b[2J\tx\n");
    }

    #[test]
    fn widths_are_in_characters() {
        assert_eq!(table(&[&["ééééééé", "x"]]), "ééééééé\tx\n");
        assert_eq!(table(&[&["éééééééé", "x"]]), "éééééééé\tx\n");
    }
}
