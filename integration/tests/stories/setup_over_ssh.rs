//! From a computer with SSH access and a package to a site with HTTPS, through an upgrade and a power cut.

mod long;

use anyhow::{Result, ensure};
use integration::{Fleet, Lab, Machine, Operator, Uplink};

use crate::eventually::wait_for_text;
use crate::front::{self, SHOP};
use crate::packages::build_package;
use crate::support::SLEEP;

/// Returns a computer from which ssh reaches the machines by their names.
fn prepare_laptop(lab: &Lab) -> Result<Operator<'_>> {
    let laptop = lab.operator(Fleet::built()?.programs())?;
    let home = laptop.home().display();
    let mut config =
        format!("User core\nStrictHostKeyChecking accept-new\nUserKnownHostsFile {home}/known\n");
    for machine in lab.machines() {
        laptop.allow_login_on(machine)?;
        config += &format!("Host {}\nHostName {}\n", machine.name(), machine.address());
    }
    std::fs::write(laptop.home().join("config"), config)?;
    // ssh does not look for its configuration in $HOME
    let wrapper = r#"printf '#!/bin/sh\nexec /usr/bin/ssh -F ~/config "$@"\n' >ssh; chmod +x ssh"#;
    expect_on(&laptop, wrapper, 0, "")?;
    Ok(laptop)
}

/// Runs a command line, which must have an exit code and print a text. Returns all that it prints.
fn expect_on(laptop: &Operator, line: &str, code: i32, text: &str) -> Result<String> {
    let output = laptop
        .command(&format!("PATH=$HOME:$PATH; exec 2>&1; {line}"))
        .output()?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(
        output.status.code() == Some(code) && printed.contains(text),
        "{line}: {printed}"
    );
    println!("$ {line}\n{printed}");
    Ok(printed)
}

fn allow_sudo(machine: &Machine) -> Result<()> {
    machine.write_file(
        "/etc/sudoers",
        "Defaults !pam_acct_mgmt, !pam_session, !pam_setcred, !fqdn\ncore ALL=NOPASSWD: ALL\n",
    )
}

#[test]
fn fresh_machines_become_a_cluster_and_are_upgraded() -> Result<()> {
    let mut lab = Lab::unique("over-ssh")?.with_router(&[Uplink::Public; 3])?;
    lab.boot_with(3, |_| Ok(()))?;
    lab.machines().iter().try_for_each(Machine::enable_apt)?;
    let laptop = prepare_laptop(&lab)?;
    let [m1, m2, m3] = [lab.machine("m1")?, lab.machine("m2")?, lab.machine("m3")?];
    build_package(m1, "2.0.0", "deb")?;
    build_package(m1, "2.0.1", "deb")?;
    std::fs::write(laptop.home().join("web.service"), SLEEP)?;
    let expect = |line: &str, code: i32, text: &str| expect_on(&laptop, line, code, text);

    let create = "fleetctl cluster create --closed --front --strict-data m1 m2";
    expect(create, 1, "m1: logging in failed")?;
    lab.machines().iter().try_for_each(allow_sudo)?;
    expect(
        "fleetctl cluster create m1 core@m1",
        1,
        "have the same machine ID",
    )?;
    expect(create, 1, "m1: finding its package failed")?;
    let shared = m1.shared_storage();
    expect(&format!("ln -s {}/*2.0.0*.deb .", shared.display()), 0, "")?;
    m2.write_file("/etc/fleet/fleet.conf", "cluster_port=0\n")?;
    expect(create, 1, "m2: ")?;
    m2.write_file("/etc/fleet/fleet.conf", "")?;
    expect(create, 0, "m2: joining the cluster")?;
    ensure!(!expect(create, 0, "m2: is a member")?.contains("installing"));
    expect(
        "fleetctl cluster create --name other m3 m2",
        1,
        "m2 is a member of another cluster",
    )?;
    expect(
        &format!("{create} --tunnel m3 --strict-host-key-checking=false"),
        0,
        "The cluster is ready",
    )?;
    expect("fleetctl cluster create m3", 1, "choose another --name")?;
    ensure!(m3.read_file("/usr/bin/fleetd").is_err());
    expect("fleetctl cluster add m3", 0, "joined the cluster")?;
    expect("fleetctl ssh m3 echo on '$(hostname)'", 0, "on m3")?;
    expect("fleetctl cluster network status", 0, "is active")?;
    expect(
        "printf '[X-Fleet]\\nGlobal=yes\\n' >>web.service; fleetctl start web",
        0,
        "",
    )?;
    let processes = || {
        [m1, m2, m3]
            .iter()
            .map(|it| it.main_pid("web.service"))
            .collect::<Result<Vec<_>>>()
    };
    // as in fleet 1.0, `start` does not wait for a global unit
    for machine in lab.machines() {
        wait_for_text(&["running"], || machine.property("web.service", "SubState"))?;
    }
    let before = processes()?;

    let upgrade = format!(
        "fleetctl cluster upgrade --package {}/*2.0.1*.deb",
        shared.display()
    );
    let obstacle = "/etc/systemd/system/fleet.service.d/fail.conf";
    m2.write_file(obstacle, "[Service]\nExecStartPre=/bin/false\n")?;
    for _ in 0..2 {
        let printed = expect(&upgrade, 1, "m2: waiting for fleetd failed")?;
        ensure!(
            printed
                .split_once("m2: waiting")
                .is_some_and(|it| !it.1.contains("installing"))
        );
    }
    m2.read(["sh", "-c", &format!("rm {obstacle}; systemctl daemon-reload; systemctl reset-failed; systemctl restart fleet")])?;
    ensure!(
        expect(&upgrade, 0, "")?
            .matches("runs Flotilla 2.0.1")
            .count()
            == 3
    );
    let after = processes()?;
    ensure!(
        after == before,
        "{before:?} became {after:?}: {}",
        m2.journal("fleet")?
    );

    front::start_authority(&lab, "203.0.113.1", m3)?;
    expect(
        &format!(
            "mkdir shop; fleetctl cluster front enable --authority https://203.0.113.1:14000/dir --authority-ca {}/pebble.pem",
            shared.display()
        ),
        0,
        "serving",
    )?;
    std::fs::write(laptop.home().join("shop/server.py"), front::SERVER)?;
    let deploy = |version| {
        std::fs::write(
            laptop.home().join("shop/shop@.service"),
            front::application(version, SHOP) + "Instances=1\n",
        )?;
        expect(
            "fleetctl apply shop",
            0,
            "Serving https://shop.example.com\n",
        )
        .map(drop)
    };
    deploy("v1")?;
    front::loses_no_request(&lab, || deploy("v2"))?;

    let has_ordered = |it: &&integration::Machine| {
        it.journal("fleet")
            .is_ok_and(|it| it.contains("certificate issued"))
    };
    let issuer = lab.machines().iter().find(has_ordered).unwrap();
    expect(&format!("fleetctl move shop@1 {}", issuer.name()), 0, "")?;
    issuer.kill()?;
    for machine in lab.machines().iter().filter(|it| it.is_running()) {
        wait_for_text(&["v2 /"], || front::get(&lab, machine, SHOP))?;
    }
    ensure!(front::issued_certificates(&lab)? == 1);
    issuer.boot()?;
    wait_for_text(&["v2 /"], || front::get(&lab, issuer, SHOP))?;
    expect("fleetctl cluster front renew shop.example.com", 0, "")?;
    wait_for_text(&["2"], || Ok(front::issued_certificates(&lab)?.to_string()))?;
    Ok(())
}
