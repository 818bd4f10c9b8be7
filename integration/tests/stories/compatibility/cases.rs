//! Draws a directory, variables and a command from the table of options. A case is one line of bash
//! that uses `cases.sh`.

use model::requirements::{FleetOption, OPTIONS, PODMAN_VERSION, Property};
use testkit::Rng;

const NAMES: [&str; 6] = ["app", "app", "My_App", "a.b", "fleet-app", "old--app"];

const SERVICE_LINES: [&str; 9] = [
    "DynamicUser=yes",
    "Environment=DB=db.fleet.internal",
    "Environment=PATH=/opt/bin:/bin",
    "MemoryMax=200M",
    "Restart=always",
    "RuntimeDirectory=%N",
    "TimeoutStopSec=5",
    "User=nobody",
    "WorkingDirectory=/srv",
];

const VARIABLES: [&str; 10] = [
    "1.4",
    "",
    "two words",
    "\"quoted\"",
    "a#b",
    "a # b",
    "50%%",
    "$HOME",
    "ü",
    "{{other}}",
];

/// Values at the edges of many types.
const EDGES: [&str; 10] = [
    "", "0", "1", "%i", "+2", "On", "infinity", "1d", "1h 30min", "*",
];

/// The case with this number.
pub(super) fn draw(rng: &mut Rng, number: u64) -> String {
    let verb = rng.pick(&["apply", "apply", "check", "load", "submit"]);
    let (set, is_directory) = (format!("case{number}"), matches!(verb, "apply" | "check"));
    let name = format!("{}{number}", rng.pick(&NAMES));
    let file = format!("{name}{}.service", rng.pick(&["", "@"]));
    let mut lines = [
        "[Service]",
        "ExecStart=/bin/sleep 1d",
        "ExecReload=/bin/true",
        "StateDirectory=%N",
        rng.pick(&SERVICE_LINES),
    ]
    .map(str::to_owned)
    .to_vec();
    if is_directory {
        lines.push(format!("LoadCredential={set}.env"));
        lines.push("Environment=\"VALUE={{value}}\"".to_owned());
    }
    lines.push("[X-Fleet]".to_owned());
    lines.extend(file.contains('@').then(|| "Instances=1".to_owned()));
    // `load` waits for the machine, whose systemd is asked
    lines.extend((verb == "load").then(|| "MachineID=FIRST".to_owned()));
    let may_wait = |it: &FleetOption| {
        (it.is(Property::Places) && it.default.is_empty()) || it.name == PODMAN_VERSION
    };
    let mut options = OPTIONS.to_vec();
    options.retain(|it| !it.is(Property::Generated));
    options.retain(|it| verb != "load" || !may_wait(it));
    for _ in 0..rng.range(2..=5) {
        let option = rng.pick(&options);
        lines.push(format!("{}={}", option.name, value(rng, option)));
    }

    let mut command = verb.to_owned();
    if is_directory {
        let namespace = rng.pick(&["", "", "export FLEETCTL_NAMESPACE=staging && "]);
        let (first, next) = (rng.pick(&VARIABLES), rng.pick(&VARIABLES));
        let flag = rng.pick(&["", " --prune", " --take-over", " --keep-credentials"]);
        command = format!("{namespace}{verb} '{first}' '{next}'{flag}");
    }
    let (unit, lines) = (file.replace('@', "@1"), lines.join("' '"));
    format!(". cases.sh {set} {unit} {file} '{lines}' && {command}")
}

/// Mostly an example. Other values are not filtered by today's parser, which is under test.
fn value(rng: &mut Rng, option: &FleetOption) -> String {
    let example = rng.pick(option.syntax.examples);
    match rng.below(20) {
        0 | 1 => rng.pick(&EDGES).to_owned(),
        2 => format!("\"{example}\""),
        3 => example.to_uppercase(),
        4 => option.default.to_owned(),
        _ => example.to_owned(),
    }
}
