//! Tables whose columns `--fields` selects.

use std::collections::BTreeMap;

use api_types::v2::Cordon;
use terminal::format::MachineAddresses;
use terminal::{output, table};

use crate::args::TableOptions;

/// Columns that are accepted and not listed in messages.
const DEPRECATED: [&str; 1] = ["tmachine"];

/// A column that `--fields` can select.
pub(crate) struct Column<Row> {
    /// The name in `--fields`. In upper case, the header.
    name: &'static str,
    /// Formats the cell of a row.
    cell: fn(&Row, &Context) -> String,
}

impl<Row> Column<Row> {
    pub(crate) const fn new(name: &'static str, cell: fn(&Row, &Context) -> String) -> Self {
        Column { name, cell }
    }
}

/// What cells need besides their row.
#[derive(Debug, Default)]
pub(crate) struct Context {
    /// Whether IDs and hashes are printed completely.
    pub(crate) full: bool,
    /// The addresses of the machines.
    pub(crate) addresses: MachineAddresses,
    /// The addresses that follow units, by the name of the unit.
    pub(crate) unit_addresses: BTreeMap<String, String>,
    /// Cordons by machine ID.
    pub(crate) cordons: BTreeMap<String, Cordon>,
    /// Versions of fleetd by machine ID.
    pub(crate) versions: BTreeMap<String, String>,
}

/// An invalid value of `--fields`. The first lines are those of fleet 1.0.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FieldsError {
    /// No field is selected. Has the available fields.
    #[error("Must define output format\nFields: {0}")]
    Empty(String),
    /// There is no such field. Also has the available fields.
    #[error("Invalid key in output format: {0:?}\nFields: {1}")]
    Unknown(String, String),
}

/// Selects the columns that `fields` names, in that order.
///
/// # Errors
/// If `fields` is empty or names an unknown column.
pub(crate) fn select<'a, Row>(
    columns: &'a [Column<Row>],
    fields: &str,
) -> Result<Vec<&'a Column<Row>>, FieldsError> {
    if fields.is_empty() {
        return Err(FieldsError::Empty(available(columns)));
    }
    let find = |field: &str| {
        let column = columns.iter().find(|column| column.name == field);
        column.ok_or_else(|| FieldsError::Unknown(field.to_owned(), available(columns)))
    };
    fields.split(',').map(find).collect()
}

fn available<Row>(columns: &[Column<Row>]) -> String {
    let names: Vec<&str> = columns
        .iter()
        .map(|column| column.name)
        .filter(|name| !DEPRECATED.contains(name))
        .collect();
    names.join(", ")
}

/// Whether a column is among the selected ones.
pub(crate) fn is_selected<Row>(columns: &[&Column<Row>], name: &str) -> bool {
    columns.iter().any(|column| column.name == name)
}

/// The header of a table.
pub(crate) fn header<Row>(columns: &[&Column<Row>]) -> Vec<String> {
    let names = columns.iter().map(|column| column.name.to_uppercase());
    names.collect()
}

/// The cells of a row.
pub(crate) fn cells<Row>(columns: &[&Column<Row>], row: &Row, context: &Context) -> Vec<String> {
    let cells = columns.iter().map(|column| (column.cell)(row, context));
    cells.collect()
}

/// Prints a table.
pub(crate) fn print<Row>(
    columns: &[&Column<Row>],
    rows: &[Row],
    context: &Context,
    options: &TableOptions,
) {
    let mut lines = Vec::with_capacity(rows.len() + 1);
    if !options.no_legend {
        lines.push(header(columns));
    }
    lines.extend(rows.iter().map(|row| cells(columns, row, context)));
    output::print(&table::render(&lines));
}
