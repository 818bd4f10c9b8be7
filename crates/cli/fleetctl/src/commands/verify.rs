//! `fleetctl verify`: prints that signed units are no longer supported, as fleet 1.0 does.

use std::process::ExitCode;

use terminal::output;

pub(crate) fn run() -> ExitCode {
    output::eprint("Command \"verify\" is deprecated, DEPRECATED - No longer works");
    output::eprint("WARNING: The signed/verified units feature is DEPRECATED and cannot be used.");
    ExitCode::from(2)
}
