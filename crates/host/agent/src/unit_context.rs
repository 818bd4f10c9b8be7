//! Lets another service run as a unit runs: the command of a health check, or of `fleetctl exec`.
//!
//! That service has the `[Service]` options of the unit, including those of all drop-ins, so systemd
//! gives it the same user, environment, credentials and sandbox. Only options about the life cycle are
//! left out: an option that a later systemd adds applies to both.

use std::fs;
use std::path::PathBuf;

use model::names::{RELAY_LINK_SERVICE, RESOLVER_SOCKET};
use systemd::Execution;
use unitfile::{UnitFile, UnitName};

const PRESERVE: &str = "RuntimeDirectoryPreserve";

/// The beginnings of the options that say how a service starts, ends and logs.
const LIFE_CYCLE: [&str; 36] = [
    "BusName",
    "Delegate",
    "ExecCondition",
    "ExecReload",
    "ExecStart",
    "ExecStop",
    "ExitType",
    "FailureAction",
    "FileDescriptorStore",
    "FinalKillSignal",
    "GuessMainPID",
    "Kill",
    "NonBlocking",
    "NotifyAccess",
    "OOMPolicy",
    "OpenFile",
    "PIDFile",
    "RebootArgument",
    "RefreshOnReload",
    "ReloadSignal",
    "RemainAfterExit",
    "Restart",
    "RuntimeMaxSec",
    "RuntimeRandomizedExtraSec",
    "SendSIG",
    "Sockets",
    "Standard",
    "StartLimit",
    "SuccessAction",
    "SuccessExitStatus",
    "TTY",
    "Timeout",
    "Type",
    "USBFunction",
    "Utmp",
    "Watchdog",
];

/// Returns the options that give another service the user, environment, credentials and sandbox of
/// a unit. `files` are the unit's file and its drop-ins. The text must be inserted into a section
/// `[Unit]`, and ends within a section `[Service]`.
pub(crate) fn context(unit: &UnitName, files: &[&UnitFile], execution: &Execution) -> String {
    let mut text = format!(
        "JoinsNamespaceOf={unit}\nDefaultDependencies=no\n\
         StartLimitIntervalSec=0\nCollectMode=inactive-or-failed\n[Service]\nSlice=system.slice\n"
    );
    let mut add = |option: &str, value: &str| text.extend([option, "=", value, "\n"]);
    let preserving = files
        .iter()
        .rfind(|file| file.values("Service", PRESERVE).next().is_some());
    let is_preserved = preserving.is_some_and(|file| file.is_enabled("Service", PRESERVE));
    let mut directories = Vec::new();
    for option in files.iter().flat_map(|file| file.section("Service")) {
        let name = option.name.as_str();
        let value = with_names_of(unit, &option.value, name == "Environment");
        if LIFE_CYCLE.iter().any(|prefix| name.starts_with(prefix)) {
            continue;
        }
        // With `RuntimeDirectory=web`, systemd would remove /run/web at the end of this service,
        // while the unit still uses it. Collect such directories, and bind them below instead.
        let would_remove_directory = name == "RuntimeDirectory" && !is_preserved;
        if !would_remove_directory {
            add(name, &value);
        } else if value.is_empty() {
            directories.clear();
        } else {
            let names = value
                .split_whitespace()
                .flat_map(|word| word.split(':').next());
            directories.extend(names.map(|name| format!("%t/{}", name.trim_matches('"'))));
        }
    }
    if !directories.is_empty() {
        add("BindPaths", &format!("-{}", directories.join(" -")));
        add(
            "Environment",
            &format!("RUNTIME_DIRECTORY={}", directories.join(":")),
        );
    }
    // name the user and the group: with `DynamicUser=`, systemd would derive another user from the
    // name of this service
    for (option, name) in [("User", &execution.user), ("Group", &execution.group)] {
        if !name.is_empty() {
            add(option, &name.replace('%', "%%"));
        }
    }
    if execution.main_pid != 0 {
        add("Environment", &format!("MAINPID={}", execution.main_pid));
    }
    let wanted = files.iter().flat_map(|file| file.values("Unit", "Wants"));
    // Want the DNS services that the unit wants. This starts them if the unit has not run yet. It
    // also makes fleetd mount this service's resolv.conf again when the machine's is replaced.
    for unit in wanted.filter(|unit| [RELAY_LINK_SERVICE, RESOLVER_SOCKET].contains(unit)) {
        text += &format!("[Unit]\nWants={unit}\nAfter={unit}\n[Service]\n");
    }
    text
}

/// Reads the drop-ins of a unit. A drop-in that cannot be read is an error: it may be the one that
/// takes rights away.
pub(crate) fn read_drop_ins(paths: &[PathBuf]) -> Result<Vec<UnitFile>, String> {
    let read = |path: &PathBuf| {
        let text = fs::read(path).map_err(|error| error.to_string());
        let file = text.and_then(|text| UnitFile::parse(&text).map_err(|error| error.to_string()));
        file.map_err(|error| format!("cannot read {}: {error}", path.display()))
    };
    paths.iter().map(read).collect()
}

/// Expands the specifiers that depend on the unit's name, so that `%n` means web.service even in
/// fleet-health-web.service. Set `escape_backslashes` for options in which systemd reads a
/// backslash as an escape.
pub(crate) fn with_names_of(unit: &UnitName, value: &str, escape_backslashes: bool) -> String {
    let mut expanded = String::new();
    let mut chars = value.chars();
    while let Some(char) = chars.next() {
        if char != '%' {
            expanded.push(char);
            continue;
        }
        let Some(specifier) = chars.next() else {
            expanded.push('%');
            break;
        };
        let name = match specifier {
            'n' => unit.to_string(),
            'N' => unit.stem().to_owned(),
            'p' => unit.prefix().to_owned(),
            'P' => unescape(unit.prefix()),
            'f' if unit.instance().is_none() => format!("/{}", unescape(unit.prefix())),
            _ => {
                expanded.extend(['%', specifier]);
                continue;
            }
        };
        expanded += &name.replace('\\', if escape_backslashes { r"\\" } else { r"\" });
    }
    expanded
}

/// Undoes the two common escapes of systemd-escape(1): `-` for `/`, and `\x2d` for `-`.
fn unescape(name: &str) -> String {
    name.replace('-', "/").replace(r"\x2d", "-")
}
