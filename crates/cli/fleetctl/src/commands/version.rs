//! `fleetctl version`: prints the version. Does not connect to a server.

use std::process::ExitCode;

use terminal::output;

pub(crate) fn run() -> ExitCode {
    output::print(concat!("fleetctl version ", env!("CARGO_PKG_VERSION")));
    ExitCode::SUCCESS
}
