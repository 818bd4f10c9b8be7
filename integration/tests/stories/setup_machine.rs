//! `setup-machine.sh`, which installs fleet on the machines of the lab and of Vagrant.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use integration::{Fleet, Lab};

/// Shell scripts in place of fleetd and fleetctl.
fn programs(lab: &Lab, version: &str) -> PathBuf {
    let folder = lab.folder().join("programs");
    fs::create_dir_all(&folder).unwrap();
    let daemon = format!(
        "#!/bin/sh\n# {version}\n[ \"$1\" != --check-config ] || exit 0\nsystemd-notify --ready --status='{version}'\nexec sleep infinity\n"
    );
    write_program(&folder.join("fleetd"), &daemon);
    write_program(&folder.join("fleetctl"), "#!/bin/sh\necho fleetctl\n");
    folder
}

/// Replaces the file, as cargo does, instead of overwriting it.
fn write_program(path: &Path, text: &str) {
    let draft = path.with_extension("new");
    fs::write(&draft, text).unwrap();
    fs::set_permissions(&draft, PermissionsExt::from_mode(0o755)).unwrap();
    fs::rename(draft, path).unwrap();
}

#[test]
fn fleet_starts_at_boot_and_can_be_upgraded() {
    let mut lab = Lab::unique("setup").unwrap();
    let fleet = Fleet::from_folder(programs(&lab, "one"))
        .unwrap()
        .conf("agent_ttl=\"5s\"");
    lab.boot_with(1, |machine| {
        // systemd-notify is a child process of the shell script
        machine.write_file(
            "/etc/systemd/system/fleet.service.d/notify.conf",
            "[Service]\nNotifyAccess=all\n",
        )?;
        machine.install(&fleet)
    })
    .unwrap();
    let m1 = lab.machine("m1").unwrap();
    assert_eq!(
        m1.read(["systemctl", "is-active", "fleet.socket", "fleet.service"])
            .unwrap(),
        "active\nactive"
    );
    assert_eq!(
        m1.read(["systemctl", "is-system-running"]).unwrap(),
        "running"
    );
    assert_eq!(
        m1.read(["cat", "/etc/fleet/fleet.conf"]).unwrap(),
        "agent_ttl=\"5s\"\npublic_ip=\"10.99.0.11\""
    );
    assert_eq!(
        m1.read(["stat", "--format=%a", "/etc/fleet/fleet.conf"])
            .unwrap(),
        "600"
    );
    assert_eq!(m1.read(["fleetctl"]).unwrap(), "fleetctl");
    assert!(m1.read(["getent", "group", "fleet"]).is_ok());

    programs(&lab, "two");
    m1.install(&fleet).unwrap();
    let status = || m1.property("fleet.service", "StatusText").unwrap();
    assert_eq!(status(), "one", "the running fleetd is not restarted");
    m1.read(["systemctl", "daemon-reload"]).unwrap();
    m1.read(["systemctl", "restart", "fleet.service"]).unwrap();
    assert_eq!(status(), "two");
}

/// The script runs on the machine itself, as with Vagrant.
#[test]
fn a_running_machine_can_be_set_up_and_upgraded() {
    let mut lab = Lab::unique("setup-live").unwrap();
    lab.boot(1).unwrap();
    let m1 = lab.machine("m1").unwrap();
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let carry = |from: PathBuf, to: &str| m1.write_file(to, fs::read(&from).unwrap()).unwrap();
    carry(here.join("setup-machine.sh"), "/root/setup-machine.sh");
    let unitfiles = fs::read_dir(here.join("../unitfiles")).unwrap();
    for file in unitfiles
        .map(Result::unwrap)
        .filter(|it| it.path().is_file())
    {
        carry(
            file.path(),
            &format!("/root/{}", file.file_name().display()),
        );
    }
    m1.write_file(
        "/etc/systemd/system/fleet.service.d/notify.conf",
        "[Service]\nNotifyAccess=all\n",
    )
    .unwrap();
    let line = "sh setup-machine.sh --programs /root --unitfiles /root --enable --now";

    for version in ["one", "two"] {
        let folder = programs(&lab, version);
        for program in ["fleetd", "fleetctl"] {
            carry(folder.join(program), &format!("/root/{program}"));
        }
        m1.read([
            "sh",
            "-c",
            &format!("cd /root && {line} --conf 'verbosity=1'"),
        ])
        .unwrap();
        assert_eq!(
            m1.read(["systemctl", "is-active", "fleet.socket", "fleet.service"])
                .unwrap(),
            "active\nactive"
        );
        assert_eq!(m1.property("fleet.service", "StatusText").unwrap(), version);
    }
    m1.read(["sh", "-c", &format!("cd /root && {line}")])
        .unwrap();
    assert_eq!(
        m1.read_file("/etc/fleet/fleet.conf").unwrap(),
        b"verbosity=1\n",
        "no --conf, no change"
    );
    assert_eq!(
        m1.read(["systemctl", "is-enabled", "fleet.service"])
            .unwrap(),
        "enabled"
    );
}

/// The programs of a running machine stay if the new fleetd refuses its configuration.
#[test]
fn nothing_is_replaced_if_fleetd_refuses_the_configuration() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let built = Fleet::built().unwrap();
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    fs::create_dir_all(path("etc/fleet")).unwrap();
    fs::write(path("etc/fleet/fleet.conf"), "cluster_port=0\n").unwrap();
    let set_up = |arguments: &[&str]| {
        let mut script = std::process::Command::new("sh");
        script.arg(here.join("setup-machine.sh"));
        script.arg("--programs").arg(built.programs());
        script.arg("--unitfiles").arg(here.join("../unitfiles"));
        script.arg("--root").arg(folder.path()).args(arguments);
        let output = script.output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        (output.status.success(), stderr)
    };
    let (is_installed, stderr) = set_up(&[]);
    assert!(
        !is_installed && stderr.contains("option cluster_port"),
        "{stderr}"
    );
    assert!(stderr.contains("nothing was installed"), "{stderr}");
    let (is_installed, stderr) = set_up(&["--conf", "store_listen=http://10.0.0.1:2379"]);
    assert!(!is_installed && stderr.contains("store_listen"), "{stderr}");
    assert!(!path("usr").exists());
    let config = fs::read_to_string(path("etc/fleet/fleet.conf")).unwrap();
    assert_eq!(config, "cluster_port=0\n");
    assert_eq!(fs::read_dir(path("etc/fleet")).unwrap().count(), 1);
}

#[test]
fn missing_arguments_are_reported() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("setup-machine.sh");
    let stderr_for = |words: &[&str]| {
        let output = std::process::Command::new("sh")
            .arg(&script)
            .args(words)
            .output()
            .unwrap();
        assert!(!output.status.success());
        String::from_utf8(output.stderr).unwrap()
    };
    assert!(stderr_for(&[]).contains("--programs DIR"));
    assert!(stderr_for(&["--programs", "/p"]).contains("--unitfiles DIR"));
    assert!(stderr_for(&["--programs"]).contains("--programs needs a value"));
    assert!(stderr_for(&["--prog"]).contains("unknown option --prog"));
}

/// The file may contain a password. A replacement for `cat` checks its mode while it is written.
#[test]
fn other_users_can_never_read_the_configuration() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    fs::create_dir(path("bin")).unwrap();
    for program in ["fleetd", "fleetctl"] {
        write_program(&path(program), "#!/bin/sh\n");
    }
    for file in ["installed-files", "fleet.conf"] {
        fs::write(path(file), "").unwrap();
    }
    let cat = "#!/bin/sh\nexec stat --dereference --format=%a /proc/self/fd/1\n";
    write_program(&path("bin/cat"), cat);
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("setup-machine.sh");
    let output = std::process::Command::new("sh")
        .arg(script)
        .args(["--programs", ".", "--unitfiles", ".", "--root", "root"])
        .env(
            "PATH",
            format!("{}:/usr/sbin:/usr/bin:/bin", path("bin").display()),
        )
        .current_dir(folder.path())
        .output()
        .unwrap();
    let mode = fs::read_to_string(path("root/etc/fleet/fleet.conf"));
    assert_eq!(mode.unwrap_or_default(), "600\n", "{output:?}");
}
