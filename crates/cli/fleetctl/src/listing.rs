//! The one way to print a list: with tabs for scripts, aligned and colored for people, or as JSON.

use std::io::IsTerminal;

use anyhow::{Context, ensure};
use serde::Serialize;
use terminal::color::Color;
use terminal::table::GrowingTable;
use terminal::{output, terminal_table};

use crate::args::{OutputFormat, TableOptions};

/// A column that is accepted and not listed in messages.
const DEPRECATED: &str = "tmachine";

/// The name of a column in `--fields`, which is its header in upper case, and what formats its cells.
/// The second argument of that function is `--full`.
pub(crate) type Column<Row> = (&'static str, fn(&Row, bool) -> String);

/// A list with its columns.
pub(crate) struct Listing<'a, Row> {
    columns: Vec<Column<Row>>,
    options: &'a TableOptions,
    table: GrowingTable,
    /// Whether the header is still to be printed.
    needs_header: bool,
}

impl<'a, Row> Listing<'a, Row> {
    pub(crate) fn new(columns: &[Column<Row>], options: &'a TableOptions) -> Self {
        Listing {
            columns: columns.to_vec(),
            options,
            table: GrowingTable::default(),
            needs_header: !options.no_legend,
        }
    }

    /// Keeps the columns that `fields` names, in that order.
    ///
    /// # Errors
    /// If `fields` is empty or names an unknown column. The first lines are those of fleet 1.0.
    pub(crate) fn select(self, fields: &str) -> anyhow::Result<Self> {
        let names = self.columns.iter().map(|(name, _)| *name);
        let all = Vec::from_iter(names.filter(|name| *name != DEPRECATED)).join(", ");
        ensure!(
            !fields.is_empty(),
            "Must define output format\nFields: {all}"
        );
        let find = |field: &str| {
            let column = self
                .columns
                .iter()
                .copied()
                .find(|(name, _)| *name == field);
            column
                .with_context(|| format!("Invalid key in output format: {field:?}\nFields: {all}"))
        };
        let columns = fields.split(',').map(find).collect::<Result<_, _>>()?;
        Ok(Listing { columns, ..self })
    }

    pub(crate) fn has(&self, column: &str) -> bool {
        self.columns.iter().any(|(name, _)| *name == column)
    }

    /// Whether a person reads the list.
    pub(crate) fn is_for_people(&self) -> bool {
        std::io::stdout().is_terminal() && !self.options.no_legend
    }

    /// Prints further rows with tabs. Returns `false` if stdout has been closed.
    pub(crate) fn print(&mut self, rows: &[Row]) -> bool {
        let header = std::mem::take(&mut self.needs_header).then(|| self.header());
        let rows = rows.iter().map(|row| self.cells(row));
        let lines = Vec::from_iter(header.into_iter().chain(rows));
        output::write_stdout(&self.table.render(&lines))
    }

    /// Prints the rows for people. Columns without any text are left out.
    pub(crate) fn show(&self, rows: &[Row], color: fn(&Row) -> Option<Color>) {
        let rows = rows.iter().map(|row| terminal_table::Row {
            cells: self.cells(row),
            color: color(row),
        });
        let header = self.header();
        terminal_table::print(
            &Vec::from_iter(header.iter().map(|title| &**title)),
            rows.collect(),
        );
    }

    fn header(&self) -> Vec<String> {
        self.columns
            .iter()
            .map(|(name, _)| name.to_uppercase())
            .collect()
    }

    fn cells(&self, row: &Row) -> Vec<String> {
        let full = self.options.full;
        self.columns
            .iter()
            .map(|(_, cell)| cell(row, full))
            .collect()
    }
}

impl<Row: Serialize> Listing<'_, Row> {
    /// Prints objects of the API in the format of `--output`, or says `if_empty`.
    pub(crate) fn print_objects(mut self, rows: &[Row], if_empty: &str) -> anyhow::Result<()> {
        if self.options.output == OutputFormat::Json {
            output::print_json(&rows)?;
        } else if !rows.is_empty() {
            self.print(rows);
        } else if self.needs_header {
            output::eprint(if_empty);
        }
        Ok(())
    }
}
