//! The service in which the command of a health check runs: `fleet-health-UNIT`.
//!
//! The service is a shell that runs the command for each line that it reads from fleetd. A new
//! service for each check would cost PID 1 a sandbox, and the journal some lines, every time.

use std::path::Path;

use systemd::Execution;
use unitfile::{UnitFile, UnitName};

use crate::unit_context::{context, with_names_of};

/// Shell code that runs the command once for each line of input. After the output, it prints that
/// line and the exit status. `$$` is how a unit file writes `$`.
const LOOP: &str = r#"while read -r end; do (exec "$$@") </dev/null 2>&1; echo "$$end $$?"; done"#;

/// Shell code that replaces the program's name in `$2` with its path, and drops `$1`. It searches
/// the unit's `$PATH`, and then the directories in `$1`.
const SEARCH: &str = r#"set -f; IFS=:; for end in $$PATH $$1; do case $$2 in */*) end=$$2; break;; esac; end=$$end/$$2; test -f "$$end" && test -x "$$end" && break; end=$$2; done; unset IFS; shift 2; set -- "$$end" "$$@""#;

/// Where systemd looks for the program of a service without `ExecSearchPath=`.
const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns the unit file of the service. `files` are the file of the unit and its drop-ins.
pub(super) fn text(
    unit: &UnitName,
    files: &[&UnitFile],
    execution: &Execution,
    command: &str,
    socket: &Path,
) -> String {
    let context = context(unit, files, execution);
    let command = with_names_of(unit, &quadlet::check_command(command), true);
    let path = with_names_of(unit, &search_path(files), true);
    let socket = format!("file:{}", socket.display()).replace('%', "%%");
    format!(
        "# written by fleetd because of HealthCheck=: runs the command as the unit's own commands run\n\
         [Unit]\nDescription=Health check of {unit}\n{context}\
         ExecStart=/bin/sh -c '{SEARCH}; {LOOP}' sh \"{path}\" {command}\n\
         StandardInput={socket}\nStandardOutput={socket}\n\
         StandardError=inherit\nType=exec\nKillSignal=SIGKILL\nSuccessExitStatus=SIGKILL\n\
         TimeoutStopSec=5\nLogLevelMax=notice\n"
    )
}

/// Returns the unit's `ExecSearchPath=`, or systemd's default. An empty value resets the list.
fn search_path(files: &[&UnitFile]) -> String {
    let lines = Vec::from_iter(
        files
            .iter()
            .flat_map(|file| file.values("Service", "ExecSearchPath")),
    );
    match lines.rsplit(|line| line.is_empty()).next() {
        None | Some([]) => SEARCH_PATH.to_owned(),
        Some(lines) => lines.join(":"),
    }
}
