//! Formats tables with tabs, byte for byte as fleet 1.0 does: scripts split the rows at tabs.
//!
//! The algorithm is that of Go's `text/tabwriter` with minwidth 0, tabwidth 8, padding 1 and a tab
//! as the padding character. Control characters in cells are [escaped](escape::cell).

use model::escape;

/// Number of characters between tab stops.
const TAB_WIDTH: usize = 8;

/// Formats rows, one per line. All rows must have the same number of cells.
pub fn render(rows: &[Vec<String>]) -> String {
    GrowingTable::default().render(rows)
}

/// Formats rows below a header. A column with an empty title is left out.
pub fn with_header<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let shown = |line: [String; N]| {
        let cells = line
            .into_iter()
            .zip(header)
            .filter(|(_, title)| !title.is_empty());
        cells.map(|(cell, _)| cell).collect()
    };
    let lines = [header.map(str::to_owned)].into_iter().chain(rows);
    render(&Vec::from_iter(lines.map(shown)))
}

/// The title of a column that only some tables have.
pub fn title_if(is_shown: bool, title: &str) -> &str {
    if is_shown { title } else { "" }
}

/// A table that is printed row by row. A column is as wide as its longest cell so far.
#[derive(Debug, Default)]
pub struct GrowingTable {
    widths: Vec<usize>,
}

impl GrowingTable {
    /// Formats more rows.
    pub fn render(&mut self, rows: &[Vec<String>]) -> String {
        for row in rows {
            self.widths.resize(row.len().max(self.widths.len()), 0);
            for (cell, width) in row.iter().zip(&mut self.widths) {
                // the cell and one character, rounded up to a tab stop
                *width = (length(cell) + 1).next_multiple_of(TAB_WIDTH).max(*width);
            }
        }
        let mut text = String::new();
        for row in rows {
            let mut tabs = 0;
            for (cell, width) in row.iter().zip(&self.widths) {
                text.extend(std::iter::repeat_n('\t', tabs));
                text += &escape::cell(cell);
                tabs = (width - length(cell)).div_ceil(TAB_WIDTH);
            }
            text.push('\n');
        }
        text
    }
}

fn length(cell: &str) -> usize {
    escape::cell(cell).chars().count()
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
