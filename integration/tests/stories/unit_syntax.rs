//! Unit files mean the same to systemd as what fleetd writes for them, and `fleetctl check` finds
//! mistakes.
//!
//! `UNIT_FILES=5000 UNIT_FILE_SEED=7` compares other generated files.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use anyhow::{Result, ensure};
use integration::{Cluster, Lab, Machine};
use testkit::{Rng, env_number};
use unitfile::UnitFile;

use crate::support::{SLEEP, ensure_failed_with, stories};

const DIRECTORY: &str = "/run/systemd/system";

/// The properties that the generated options set.
const PROPERTIES: &str = "LoadState,Description,Documentation,Environment,User,Nice,ExecStart,\
                          ExecStartPre,WorkingDirectory,RestartUSec,SyslogIdentifier";

/// What the generated files consist of. The options are repeated, so that many files load.
const PIECES: [&str; 44] = [
    "[Unit]\n",
    "[Service]\n",
    "[Service]\n",
    "[X-Fleet]\n",
    "[Service]\nExecStart=/bin/echo one two\n",
    "ExecStart=\n",
    "[Service]\nExecStart=/bin/echo \\\n",
    "ExecStart=/bin/echo 'a \\\n",
    "ExecStartPre=/bin/true \\\\\n",
    "ExecStartPre=/bin/echo \\x41 \\\n",
    "[Unit]\nDescription=text",
    "[Unit]\nDescription= \\\n",
    "[Unit]\nDocumentation=http://a/ \\\n",
    "[Service]\nEnvironment=A=1 \\\n",
    "Environment=\"B=2 3\"\n",
    "Environment=C=\\\\\n",
    "User=nobody\n",
    "User=nobody\n",
    "Nice=5\n",
    "Nice \\\n",
    "=7\n",
    "WorkingDirectory=/tmp \n",
    "SyslogIdentifier=x\\\\\\\n",
    "RestartSec=5 \\ \n",
    "# comment\n",
    "  # comment \\\n",
    "; comment = \\\\\n",
    "#\\\n",
    "\n",
    "\r\n",
    " \t\n",
    "\\\n",
    "\\\r\n",
    "\\\\\n",
    " word\n",
    " word",
    " 'quoted # text'\n",
    "\r",
    "\u{a0}",
    "\u{b}",
    "é",
    "\t",
    "Bogus=1\n",
    "%%",
];

fn random_unit_file(rng: &mut Rng) -> String {
    let pieces: String = (0..rng.below(14)).map(|_| rng.pick(&PIECES[..])).collect();
    format!("[Service]\nExecStart=/bin/echo x\nType=oneshot\n{pieces}")
}

/// Whether a line begins with white space that fleet removes, and systemd does not.
fn has_foreign_indentation(text: &str) -> bool {
    let mut lines = text.split(['\n', '\r']);
    lines.any(|line| {
        line.trim_start_matches([' ', '\t'])
            .starts_with(['\u{a0}', '\u{b}'])
    })
}

#[test]
fn written_unit_files_mean_the_same_to_systemd() -> Result<()> {
    let mut lab = Lab::unique("unit-syntax")?;
    lab.boot(1)?;
    let machine = lab.machine("m1")?;
    let mut rng = Rng::new(env_number("UNIT_FILE_SEED").unwrap_or(1));
    let mut files = BTreeMap::new();
    let count = env_number("UNIT_FILES").unwrap_or(400);
    let mut refused = 0;
    for index in 0..count {
        let text = random_unit_file(&mut rng);
        let parsed = UnitFile::parse(text.as_bytes()).ok();
        let Some(file) = parsed.filter(|_| !has_foreign_indentation(&text)) else {
            refused += 1;
            continue;
        };
        // another prefix has the same length, and does not sort in between
        for (prefix, content) in [("a", &text), ("b", &file.to_string())] {
            machine.write_file(format!("{DIRECTORY}/{prefix}{index}.service"), content)?;
        }
        files.insert(index, (text, file));
    }
    ensure!(
        refused < 2 * count / 3,
        "{refused} of {count} files were refused"
    );
    let original = properties(machine, "a", &files)?;
    let written = properties(machine, "b", &files)?;
    let mut differences = String::new();
    for ((original, written), (text, file)) in original.iter().zip(&written).zip(files.values()) {
        if original != written {
            write!(
                differences,
                "{text:?}\nis written as\n{:?}\n{original}\n----\n{written}\n\n",
                file.to_string()
            )?;
        }
    }
    ensure!(differences.is_empty(), "{differences}");
    Ok(())
}

/// What systemd has read for each file.
fn properties(
    machine: &Machine,
    prefix: &str,
    files: &BTreeMap<u64, (String, UnitFile)>,
) -> Result<Vec<String>> {
    let units: Vec<String> = files
        .keys()
        .map(|index| format!("{prefix}{index}.service"))
        .collect();
    let mut command = vec!["systemctl", "show", "--property", PROPERTIES];
    command.extend(units.iter().map(String::as_str));
    let output = machine.read(command)?;
    let shown: Vec<&str> = output.trim_end().split("\n\n").collect();
    ensure!(
        shown.len() == units.len(),
        "{} of {} units",
        shown.len(),
        units.len()
    );
    let read = shown.iter().zip(&units).map(|(text, unit)| {
        // systemd stops reading at a fatal error, and the sections may be in another order
        let refused = text.lines().find(|line| *line == "LoadState=bad-setting");
        refused.map_or_else(|| text.replace(unit, "UNIT"), str::to_owned)
    });
    Ok(read.collect())
}

stories! {
    /// The files are those of people: with comments in commands, line ends of Windows, and in
    /// UTF-16.
    files_start_as_people_save_them(1, shared) fn story(cluster: &mut Cluster) -> Result<()> {
        let windows = "[Service]\r\nExecStart=/bin/sleep \\\r\n    # 5min\r\n  infinity\r\n";
        let utf16: Vec<u8> = format!("\u{feff}{windows}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        cluster.fleetctl_machine()?.write_file("/root/units/utf16.service", utf16)?;
        cluster.write_unit("windows.service", windows)?;
        let long = format!("{SLEEP}Environment=A={}\n", "x".repeat(100_000));
        cluster.write_unit("long.service", &long)?;
        cluster.write_unit("nobody.service", &format!("[Service]\n# User=root \\\nUser=nobody\n{SLEEP}"))?;
        cluster.write_unit(r"srv-team\x2dshare.mount", "[Mount]\nWhat=tmpfs\nWhere=/srv/team-share\nType=tmpfs\n")?;
        cluster.fleetctl(r"start utf16.service windows.service long.service nobody.service srv-team\\x2dshare.mount")?;
        ensure!(cluster.fleetctl_machine()?.property("nobody.service", "User")? == "nobody");
        ensure!(cluster.fleetctl_machine()?.property("utf16.service", "ActiveState")? == "active");

        let loner = format!("{SLEEP}[X-Fleet]\nConflicts=srv-team\\x2dshare.mount\n");
        cluster.write_unit("loner.service", &loner)?;
        cluster.fleetctl("start --no-block loner.service")?;
        let why = cluster.fleetctl("why loner.service")?;
        ensure!(why.contains("srv-team"), "{why}");
        cluster.fleetctl(r"stop 'srv-team\x2d*.mount'")?;
        cluster.fleetctl(r"unload 'srv-team\x2d*.mount'")?;
        cluster.wait_active("loner.service")?;
        Ok(())
    }
}

#[test]
fn mistakes_are_found_before_they_reach_the_cluster() -> Result<()> {
    let cluster = crate::support::cluster("check", 1, integration::Backing::EmbeddedStore)?;
    cluster.write_unit(
        "good/web.service",
        "[Service]\nExecStart=/opt/other/machine\n[Unit]\nRequires=elsewhere.service\n",
    )?;
    ensure!(cluster.fleetctl("check good")?.is_empty());

    let text = "[Service]\nExecStart=/bin/sleep infinity\nRestart=allways\n[Sevice]\nUser=nobody\n";
    cluster.write_unit("typing/web.service", text)?;
    cluster.write_unit(
        "typing/web.service.d/a.conf",
        "[Service]\nUsr=nobody\n[X-fleet]\nGlobal=yes\n",
    )?;
    let outcome = cluster.try_fleetctl("check typing")?;
    let printed = String::from_utf8_lossy(&outcome.stdout).into_owned();
    ensure!(outcome.status.code() == Some(1), "{printed}");
    for expected in [
        "typing/web.service:3: warning: Failed to parse service restart specifier, ignoring: allways",
        "typing/web.service:4: warning: unknown section [Sevice]; did you mean [Service]?",
        "typing/web.service.d/a.conf:2: warning: Unknown key 'Usr' in section [Service], ignoring.",
        "typing/web.service.d/a.conf:3: warning: unknown section [X-fleet]; did you mean [X-Fleet]?",
    ] {
        ensure!(
            printed.lines().any(|line| line == expected),
            "{expected}: {printed}"
        );
    }

    // templates are checked as their instances, and a machine may have the rest of a unit
    let socket = "[Socket]\nListenStream=800%i\n[X-Fleet]\nInstances=1\nUpdateSettleSec=0\n";
    cluster.write_unit("valid/port@.socket", socket)?;
    cluster.write_unit("valid/port@.service", "[Service]\nUser=nobody\n")?;
    cluster.write_unit("valid/port@1.service.d/run.conf", SLEEP)?;
    ensure!(cluster.fleetctl("check valid")?.is_empty());
    cluster.write_unit("valid/at@.timer", "[Timer]\nOnCalendar=%i:00\n")?;
    cluster.write_unit("valid/local.service", "[Service]\nUser=nobody\n")?;
    ensure!(cluster.try_fleetctl("apply --dry-run valid")?.status.code() == Some(2));

    let relative = "[Service]\nExecStart=bin/true\n[X-Fleet]\nInstances=1\n";
    cluster.write_unit("refused/web@.service", relative)?;
    let outcome = cluster.try_fleetctl("apply refused")?;
    ensure_failed_with(
        &outcome,
        "refused/web@.service:2: error: Neither a valid executable name",
    )?;
    ensure_failed_with(&outcome, "Nothing was changed")?;
    let machine = cluster.fleetctl_machine()?;
    let left = machine.read([
        "sh",
        "-c",
        "ls -d /run/fleet/check-* /etc/systemd/system/web* 2>/dev/null; true",
    ])?;
    ensure!(left.is_empty(), "{left}");
    Ok(())
}
