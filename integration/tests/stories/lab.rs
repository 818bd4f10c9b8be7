//! The lab itself: the effects of its faults, and its cleanup.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use integration::{Lab, Machine, Process, wait_for};

use crate::eventually::wait_for_text;

const SOON: Duration = Duration::from_secs(10);

/// Whether `from` reaches `to`: a connection to a closed port is refused instead of timing out.
fn reaches(from: &Machine, to: &Machine) -> bool {
    let knock = format!("timeout 1 bash -c '</dev/tcp/{}/1'", to.address());
    let printed = from.run(["bash", "-c", &knock]).unwrap().stderr;
    String::from_utf8_lossy(&printed).contains("Connection refused")
}

/// The machine-id and the boot id.
fn identity(machine: &Machine) -> (String, String) {
    let read = |path| machine.read(["cat", path]).unwrap();
    (
        read("/etc/machine-id"),
        read("/proc/sys/kernel/random/boot_id"),
    )
}

#[test]
fn a_machine_keeps_its_disk_and_id_after_a_power_loss() {
    let mut lab = Lab::unique("power").unwrap();
    lab.boot(2).unwrap();
    let (m1, m2) = (lab.machine("m1").unwrap(), lab.machine("m2").unwrap());
    m2.write_file(
        "/etc/systemd/system/napper.service",
        "[Service]\nExecStart=/bin/sleep 1000\n",
    )
    .unwrap();
    m2.write_file("/run/note", "on a disk of memory").unwrap();
    m2.read(["systemctl", "start", "napper.service"]).unwrap();
    wait_for_text(&["Started napper.service"], || m2.journal("napper.service")).unwrap();
    let (id, boot) = identity(m2);
    assert_eq!(id, m2.id());

    m2.kill().unwrap();
    assert!(!m2.is_running());
    assert!(!reaches(m1, m2));
    assert!(
        m2.run(["true"])
            .unwrap_err()
            .to_string()
            .contains("m2 is down")
    );
    assert_eq!(
        m1.read(["systemctl", "is-system-running"]).unwrap(),
        "running",
        "the other machine keeps running"
    );

    m2.boot().unwrap();
    let (id_now, boot_now) = identity(m2);
    assert_eq!(id_now, id);
    assert_ne!(boot_now, boot);
    assert!(m2.read_file("/run/note").is_err(), "memory is lost");
    assert_eq!(
        m2.run(["systemctl", "is-active", "napper.service"])
            .unwrap()
            .stdout,
        b"inactive\n"
    );
    assert!(
        m2.journal("napper.service")
            .unwrap()
            .contains("Started napper.service"),
        "the journal is kept"
    );
    wait_for("m1 to reach m2", SOON, || {
        reaches(m1, m2).then_some(()).ok_or("no answer")
    })
    .unwrap();
}

/// What a client with an open connection to m1 notices within `seconds` of `event`: `end` or
/// `silence`.
fn connection_after(lab: &Lab, seconds: u64, event: impl FnOnce()) -> String {
    let connect = "exec 3<>/dev/tcp/10.99.0.11/99; read -u 3 word; echo $word; read
        read -t $1 -u 3; [ $? -gt 128 ] && echo silence || echo end";
    let mut client = lab.command("bash");
    let mut client = client
        .args(["-c", connect, "bash", &seconds.to_string()])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut printed = BufReader::new(client.stdout.take().unwrap()).lines();
    assert_eq!(printed.next().unwrap().unwrap(), "hello");
    event();
    drop(client.stdin.take());
    let heard = printed.next().unwrap().unwrap();
    client.wait().unwrap();
    heard
}

#[test]
fn a_power_loss_does_not_close_connections() {
    let mut lab = Lab::unique("silence").unwrap();
    lab.boot(1).unwrap();
    let m1 = lab.machine("m1").unwrap();
    m1.write_file(
        "/etc/systemd/system/hello.socket",
        "[Socket]\nListenStream=99\nAccept=yes\n",
    )
    .unwrap();
    let service =
        "[Service]\nExecStart=/bin/sh -c 'echo hello; sleep 1000'\nStandardOutput=socket\n";
    m1.write_file("/etc/systemd/system/hello@.service", service)
        .unwrap();
    m1.read(["systemctl", "start", "hello.socket"]).unwrap();

    let end = connection_after(&lab, SOON.as_secs(), || {
        drop(
            m1.read(["systemctl", "kill", "-s", "KILL", "hello@*.service"])
                .unwrap(),
        )
    });
    assert_eq!(end, "end");
    let loss = connection_after(&lab, 1, || m1.kill().unwrap());
    assert_eq!(loss, "silence");
}

#[test]
fn frozen_programs_and_paused_machines_do_nothing() {
    let mut lab = Lab::unique("freeze").unwrap();
    lab.boot(1).unwrap();
    let m1 = lab.machine("m1").unwrap();
    let state = |expected: char| {
        let process = m1.processes("systemd-journald")[0];
        wait_for(&format!("state {expected}"), SOON, || {
            let stat = std::fs::read_to_string(format!("/proc/{}/stat", process.pid)).unwrap();
            let state = stat.rsplit_once(") ").unwrap().1.chars().next().unwrap();
            if state == expected {
                Ok(())
            } else {
                Err(state)
            }
        })
    };
    assert_eq!(m1.freeze("systemd-journald").unwrap(), 1);
    state('T').unwrap();
    assert_eq!(m1.thaw("systemd-journald").unwrap(), 1);
    state('S').unwrap();
    assert!(
        m1.freeze("no-such-program")
            .unwrap_err()
            .to_string()
            .contains("no process no-such-program")
    );

    m1.pause().unwrap();
    let mut ask = m1
        .command(["systemctl", "is-system-running"])
        .unwrap()
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    assert!(ask.try_wait().unwrap().is_none());
    m1.resume().unwrap();
    assert!(ask.wait().unwrap().success());

    m1.pause().unwrap();
    m1.kill().unwrap();
    assert!(!m1.is_running(), "a paused machine can lose its power");
}

#[test]
fn a_shutdown_stops_units_with_their_stop_commands() {
    let mut lab = Lab::unique("poweroff").unwrap();
    lab.boot(1).unwrap();
    let m1 = lab.machine("m1").unwrap();
    let unit =
        "[Service]\nExecStart=/bin/sleep 1000\nExecStop=/bin/sh -c 'echo goodbye >/var/goodbye'\n";
    m1.write_file("/etc/systemd/system/polite.service", unit)
        .unwrap();
    m1.read(["systemctl", "start", "polite.service"]).unwrap();

    m1.poweroff().unwrap();
    assert!(!m1.is_running());
    assert_eq!(m1.read_file("/var/goodbye").unwrap(), b"goodbye\n");
}

#[test]
fn a_command_ends_with_its_machine() {
    let mut lab = Lab::unique("last-command").unwrap();
    lab.boot(1).unwrap();
    let m1 = lab.machine("m1").unwrap();
    let script = "systemctl --no-block poweroff; exec sleep infinity";
    let mut command = m1.command(["sh", "-c", script]).unwrap().spawn().unwrap();

    let end = wait_for("the command to end", SOON * 6, || {
        command.try_wait().unwrap().ok_or("it runs")
    });
    assert!(!end.unwrap().success());
}

#[test]
fn etcd_keeps_its_data_after_sigkill() {
    let mut lab = Lab::unique("etcd").unwrap();
    lab.boot(1).unwrap();
    let etcd = lab.start_etcd().unwrap();
    etcd.ctl(["put", "colour", "green"]).unwrap();

    etcd.freeze().unwrap();
    assert!(
        etcd.ctl(["--command-timeout=500ms", "get", "colour"])
            .is_err()
    );
    etcd.thaw().unwrap();
    etcd.kill().unwrap();
    assert!(
        etcd.ctl(["--command-timeout=500ms", "get", "colour"])
            .is_err()
    );

    etcd.start().unwrap();
    assert_eq!(etcd.ctl(["get", "colour"]).unwrap(), "colour\ngreen");
    let health = format!("{}/health", etcd.url());
    let seen = lab
        .machine("m1")
        .unwrap()
        .read(["curl", "-s", &health])
        .unwrap();
    assert_eq!(seen, r#"{"health":"true"}"#);
    etcd.stop().unwrap();
    assert!(!etcd.is_running());
}

/// The owner is another process of this test program, which runs `lab_owner_process`.
#[test]
fn a_lab_is_removed_when_its_owner_is_killed() {
    let mut owner = Command::new(std::env::current_exe().unwrap());
    let mut owner = owner
        .args([
            "--exact",
            "lab::lab_owner_process",
            "--ignored",
            "--nocapture",
        ])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(owner.stdout.take().unwrap()).lines();
    let line = lines
        .find_map(|line| line.unwrap().strip_prefix("lab ").map(str::to_owned))
        .unwrap();
    let (name, leader) = line.split_once(' ').unwrap();
    let leader = Process::of(leader.parse().unwrap()).unwrap();

    owner.kill().unwrap();
    owner.wait().unwrap();

    let left = [
        format!("{}/{name}", integration::home().display()),
        format!("/run/netns/flotilla.{name}"),
        format!("/run/netns/flotilla.{name}.m1"),
    ];
    wait_for("the lab to go", SOON, || {
        match left.iter().find(|path| Path::new(path).exists()) {
            None if !leader.is_alive() => Ok(()),
            found => Err(format!(
                "{found:?}, process 1 of m1 alive: {}",
                leader.is_alive()
            )),
        }
    })
    .unwrap();
}

/// Not a test: the process that `a_lab_is_removed_when_its_owner_is_killed` kills.
#[test]
#[ignore = "run and killed by another test"]
fn lab_owner_process() {
    let mut lab = Lab::unique("orphan").unwrap();
    lab.boot(1).unwrap();
    let leader = lab.machine("m1").unwrap().processes("systemd")[0];
    println!("\nlab {} {}", lab.name(), leader.pid);
    std::thread::sleep(Duration::from_secs(600));
}
