//! `POST /fleet/v2/journal` and `GET /fleet/v2/units/NAME/status`: any member answers for all.
//!
//! `journalctl` and `systemctl` are scripts that read files of the machine.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use api_types::v2::{JournalLine, JournalRequest, Role, UnitReport};
use fleetd::daemon::Shutdown;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::time::timeout;

use crate::http::{self, Response};
use crate::test_cluster::TestMachine;
use crate::test_member::{TestMember, decode};

/// A time that no working request takes.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Prints the lines of the file `journal` after the one whose number is the cursor. Its process ID
/// is in the file `pid`.
const JOURNALCTL: &str = r#"#!/bin/sh
dir=$(dirname "$0")
first=1
for argument; do
    case $argument in
    --after-cursor=*) first=$((${argument#*=} + 1)) ;;
    --follow) follow=-f ;;
    esac
done
echo $$ >"$dir/pid"
echo "$*" >>"$dir/arguments"
exec tail $follow -n "+$first" "$dir/journal"
"#;

const SYSTEMCTL: &str = "#!/bin/sh\necho \"$*, colors $SYSTEMD_COLORS\"; echo note >&2; exit 3\n";

/// The times of the entries begin here, in microseconds since the Unix epoch: after all units have
/// started.
const EPOCH: u64 = 9_000_000_000_000_000;

/// Adds entries of `web.service`, given by their times, to a machine's journal.
fn log(machine: &TestMachine, times: &[u64]) {
    let path = machine.dir.path().join("journal");
    let mut journal = std::fs::read_to_string(&path).unwrap_or_default();
    let first = journal.lines().count() + 1;
    for (cursor, time) in (first..).zip(times) {
        let entry = json!({
            "__CURSOR": cursor.to_string(),
            "__REALTIME_TIMESTAMP": (EPOCH + time).to_string(),
            "_SYSTEMD_UNIT": "web.service",
            "MESSAGE": format!("{} at {time}", machine.id),
        });
        journal += &format!("{entry}\n");
    }
    // `tail -f` must not see a part of a line, or a shorter file
    let file = std::fs::OpenOptions::new()
        .append(true)
        .create(true)
        .open(&path);
    let new_lines = journal
        .lines()
        .skip(first - 1)
        .map(|line| format!("{line}\n"));
    std::io::Write::write_all(&mut file.unwrap(), new_lines.collect::<String>().as_bytes())
        .unwrap();
}

fn install_tools(machine: &TestMachine) {
    log(machine, &[]);
    for (name, script) in [("journalctl", JOURNALCTL), ("systemctl", SYSTEMCTL)] {
        let path = machine.dir.path().join(name);
        std::fs::write(&path, script).unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
    }
}

/// Two members that have the unit `web.service`.
async fn two_members() -> (TestMember, TestMachine) {
    let first = TestMember::init().await;
    let second = first.add_daemon("m2").await;
    for machine in [&first.machine, &second] {
        install_tools(machine);
    }
    first.machine.launch("web.service", "Global=yes").await;
    for machine in [&first.machine, &second] {
        let is_running = async {
            while !machine.runs("web.service") {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(TIMEOUT, is_running).await.unwrap();
    }
    (first, second)
}

fn request(units: &[&str]) -> JournalRequest {
    JournalRequest {
        units: units.iter().map(|unit| (*unit).to_owned()).collect(),
        ..JournalRequest::default()
    }
}

async fn read(member: &TestMember, request: &JournalRequest) -> Response {
    member.local("POST /fleet/v2/journal", request).await
}

/// All entries and errors, in short.
fn summaries(response: &Response) -> Vec<String> {
    assert_eq!(response.status, 200, "{response:?}");
    response.body.lines().filter_map(summary).collect()
}

/// An entry as `MACHINE TIME`, an error as `MACHINE: ERROR`. `None` for other lines.
fn summary(line: &str) -> Option<String> {
    let line: JournalLine = serde_json::from_str(line).ok()?;
    match line.error.as_str() {
        _ if line.idle => None,
        "" => {
            let time = line.time.parse::<u64>().unwrap() - EPOCH;
            Some(format!("{} {time}", line.machine_id))
        }
        error => Some(format!("{}: {error}", line.machine_id)),
    }
}

/// A client that follows a journal.
struct Follower(Lines<BufReader<UnixStream>>);

impl Follower {
    async fn connect(socket: &Path, request: &JournalRequest) -> Follower {
        let mut stream = UnixStream::connect(socket).await.unwrap();
        let body = serde_json::to_string(request).unwrap();
        let length = body.len();
        let head = "POST /fleet/v2/journal HTTP/1.1\r\nHost: fleet";
        let request = format!("{head}\r\nContent-Length: {length}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).await.unwrap();
        Follower(BufReader::new(stream).lines())
    }

    /// Waits for the next entry or error. Skips the head and the sizes of the chunks.
    async fn next(&mut self) -> String {
        let line = async {
            loop {
                let line = self.0.next_line().await.unwrap().expect("no further entry");
                if line.starts_with('{')
                    && let Some(summary) = summary(&line)
                {
                    return summary;
                }
            }
        };
        timeout(TIMEOUT, line).await.expect("no entry")
    }
}

#[tokio::test]
async fn journals_of_all_members_are_merged_by_time() {
    let (first, second) = two_members().await;
    log(&first.machine, &[1, 4, 5]);
    log(&second, &[2, 3, 6]);
    let response = read(&first, &request(&["web.service"])).await;
    let expected = ["m1 1", "m2 2", "m2 3", "m1 4", "m1 5", "m2 6"];
    assert_eq!(summaries(&response), expected);
    let only_second = JournalRequest {
        machines: vec!["m2".to_owned()],
        after: [("m2".to_owned(), "1".to_owned())].into(),
        ..request(&["web*"])
    };
    let response = read(&first, &only_second).await;
    assert_eq!(summaries(&response), ["m2 3", "m2 6"]);
    let arguments = std::fs::read_to_string(second.dir.path().join("arguments")).unwrap();
    let last = arguments.lines().last().unwrap();
    assert!(last.contains("--unit=web.service"), "{arguments}");
}

#[tokio::test]
async fn each_member_filters_its_journal() {
    let (first, second) = two_members().await;
    // journalctl fails without a message if nothing matches
    let script = format!("{}exit 1\n", JOURNALCTL.replace("exec ", ""));
    std::fs::write(second.dir.path().join("journalctl"), script).unwrap();
    let mut request = JournalRequest {
        grep: "-x y".to_owned(),
        priority: "err..5".to_owned(),
        ..request(&["web.service"])
    };
    assert_eq!(summaries(&read(&first, &request).await), [""; 0]);
    let arguments = std::fs::read_to_string(second.dir.path().join("arguments")).unwrap();
    assert!(
        arguments.contains("--grep=-x y --priority=err..5"),
        "{arguments}"
    );
    request.priority = "error".to_owned();
    assert_eq!(read(&first, &request).await.status, 400);
}

#[tokio::test]
async fn followed_journal_continues_after_a_member_restarts() {
    let (first, mut second) = two_members().await;
    log(&first.machine, &[1]);
    log(&second, &[2]);
    let request = JournalRequest {
        follow: true,
        ..request(&["web.service"])
    };
    let mut follower = Follower::connect(&first.machine.socket(), &request).await;
    assert_eq!(follower.next().await, "m1 1");
    assert_eq!(follower.next().await, "m2 2");
    log(&second, &[3]);
    assert_eq!(follower.next().await, "m2 3");
    second.stop(Shutdown::KeepUnits).await;
    log(&second, &[4]);
    log(&first.machine, &[5]);
    assert_eq!(follower.next().await, "m1 5");
    first.restart_member(&mut second).await;
    assert_eq!(follower.next().await, "m2 4");
    log(&second, &[6]);
    assert_eq!(follower.next().await, "m2 6");
}

#[tokio::test]
async fn journalctl_ends_when_the_client_disconnects() {
    let (first, second) = two_members().await;
    log(&second, &[1]);
    let request = JournalRequest {
        follow: true,
        ..request(&["web.service"])
    };
    let mut follower = Follower::connect(&first.machine.socket(), &request).await;
    assert_eq!(follower.next().await, "m2 1");
    log(&second, &[2]);
    // the past entries are complete: a second journalctl follows the journal
    assert_eq!(follower.next().await, "m2 2");
    log(&first.machine, &[3]);
    assert_eq!(follower.next().await, "m1 3");
    let process = |machine: &TestMachine| {
        let pid = std::fs::read_to_string(machine.dir.path().join("pid")).unwrap();
        Path::new("/proc").join(pid.trim())
    };
    let processes = [process(&first.machine), process(&second)];
    assert!(processes.iter().all(|process| process.exists()));
    drop(follower);
    let ended = async {
        while processes.iter().any(|process| process.exists()) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, ended)
        .await
        .expect("journalctl has not ended");
}

#[tokio::test]
async fn a_machine_that_is_off_is_named() {
    let (first, mut second) = two_members().await;
    log(&first.machine, &[1]);
    second.stop(Shutdown::HandOver).await;
    let response = read(&first, &request(&["web.service"])).await;
    assert_eq!(summaries(&response), ["m2: not online", "m1 1"]);
}

#[tokio::test]
async fn viewers_read_only_the_journals_of_units() {
    let (first, _second) = two_members().await;
    log(&first.machine, &[1]);
    let viewer = first.add_user("eve", Role::Viewer).await;
    let send = async |body: Value| {
        let body = serde_json::to_vec(&body).unwrap();
        let stream = first
            .connect(first.config(Some(&viewer), &[]))
            .await
            .unwrap();
        http::send_on(stream, "POST /fleet/v2/journal", &[], &body).await
    };
    let response = send(json!({ "units": ["web.service"] })).await;
    assert_eq!(summaries(&response), ["m1 1"]);
    for (body, status) in [
        (json!({ "units": ["ssh.service"] }), 404),
        (json!({ "units": ["ssh*"] }), 404),
        (json!({ "units": [] }), 400),
        (json!({ "units": ["web.service"], "machines": ["m9"] }), 404),
        (
            json!({ "units": ["web.service"], "until": 5, "lines": 1 }),
            400,
        ),
    ] {
        let response = send(body.clone()).await;
        assert_eq!(response.status, status, "{body}: {response:?}");
    }
}

#[tokio::test]
async fn members_answer_each_other_only_for_themselves() {
    let (first, _second) = two_members().await;
    let other = first.add_machine("m3").await;
    for (machines, status) in [(vec!["m1"], 200), (vec!["m2"], 400), (vec![], 400)] {
        let body = json!({ "units": ["web.service"], "machines": machines }).to_string();
        let stream = first
            .connect(first.config(Some(&other), &[]))
            .await
            .unwrap();
        let line = "POST /fleet/v2/journal";
        let response = http::send_on(stream, line, &[], body.as_bytes()).await;
        assert_eq!(response.status, status, "{machines:?}: {response:?}");
    }
    let line = "GET /fleet/v2/units/web.service/status?machine=m2";
    assert_eq!(first.send(Some(&other), line).await.status, 404);
}

#[tokio::test]
async fn systemd_status_is_that_of_the_machine() {
    let (first, _second) = two_members().await;
    for machine in ["m1", "m2"] {
        let path = format!("/fleet/v2/units/web.service/status?machine={machine}&color=1");
        let report: UnitReport = decode(&first.machine.get(&path).await);
        let expected = UnitReport {
            exit_code: 3,
            stdout: "status --full --no-pager -- web.service, colors 16\n".to_owned(),
            stderr: "note\n".to_owned(),
        };
        assert_eq!(report, expected);
    }
    let path = "/fleet/v2/units/ssh.service/status?machine=m1";
    assert_eq!(first.machine.get(path).await.status, 404);
    let path = "/fleet/v2/units/web.service/status?machine=m9";
    let response = first.machine.get(path).await;
    assert_eq!(response.status, 502);
    assert!(response.body.contains("not a member"), "{response:?}");
}

/// Anyone may store a unit with the name of one that a machine has itself, without starting it.
#[tokio::test]
async fn units_of_the_machine_are_not_read() {
    let (first, _second) = two_members().await;
    log(&first.machine, &[1]);
    let path = first.machine.dir.path().join("journal");
    let mut journal = std::fs::read_to_string(&path).unwrap();
    let entry = |time: u64, unit: &str| {
        let fields = json!({
            "__CURSOR": "9",
            "__REALTIME_TIMESTAMP": time.to_string(),
            "_SYSTEMD_UNIT": unit,
            "_SYSTEMD_SLICE": "system.slice",
        });
        format!("{fields}\n")
    };
    journal += &entry(EPOCH + 2, "fleet.service");
    // the machine had a unit of this name before the cluster did
    journal += &entry(5, "web.service");
    std::fs::write(&path, journal).unwrap();
    let body = json!({ "options": [{ "section": "Unit", "name": "Description", "value": "x" }] });
    for unit in ["fleet.service", "system.slice"] {
        let line = format!("PUT /fleet/v1/units/{unit}");
        let body = body.to_string();
        let socket = first.machine.socket();
        let stored = http::send(&socket, &line, &[crate::api::JSON], body.as_bytes()).await;
        assert_eq!(stored.status, 201, "{stored:?}");
        let status = format!("/fleet/v2/units/{unit}/status?machine=m1");
        let report: UnitReport = decode(&first.machine.get(&status).await);
        assert_eq!((report.exit_code, report.stdout.as_str()), (4, ""));
    }
    for units in [vec!["fleet.service"], vec!["system.slice"], vec!["*"]] {
        let with_fields = JournalRequest {
            machines: vec!["m1".to_owned()],
            fields: vec!["MESSAGE".to_owned()],
            ..request(&units)
        };
        let response = read(&first, &with_fields).await;
        assert_eq!(summaries(&response), ["m1 1"], "{units:?}");
        assert!(!response.body.contains("_SYSTEMD_UNIT"), "{response:?}");
    }
}

#[tokio::test]
async fn units_and_machines_may_be_selected_twice() {
    let (first, _second) = two_members().await;
    log(&first.machine, &[1]);
    let mut twice = request(&["web*", "web.service"]);
    twice.machines = vec!["m1".to_owned(); 2];
    assert_eq!(summaries(&read(&first, &twice).await), ["m1 1"]);
}
