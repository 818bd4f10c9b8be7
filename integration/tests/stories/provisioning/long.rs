//! The real Vagrant, Ansible and cloud-init run the shipped files on bare machines.

use std::fs;

use anyhow::{Context, Result, ensure};
use integration::{BARE_DEBIAN, Lab, Machine};

use super::TOKEN;
use crate::eventually::wait_for_text;
use crate::support::guide::PASSWORD;
use crate::support::new_servers::{admit_alice, ensure_equipped, install, offer_flotilla, sh};

/// cloud-init reads only the local seed, and leaves the lab's network and repository alone.
const CLOUD_SETTINGS: &str = "datasource_list: [NoCloud]\nnetwork: {config: disabled}\n\
    apt: {preserve_sources_list: true}\npreserve_hostname: true\ngrowpart: {mode: 'off'}\nresize_rootfs: false\nlocale: false\n";

fn boot(name: &str, codename: &str, machines: usize) -> Result<Lab> {
    let mut lab = Lab::unique(name)?.with_bare_machines(codename)?;
    lab.boot(machines)?;
    Ok(lab)
}

fn ensure_one_cluster(servers: &[Machine]) -> Result<()> {
    for server in servers {
        wait_for_text(&["Any 1 of 3 machines may fail"], || {
            server.read(["fleetctl", "cluster", "status"])
        })?;
        ensure_equipped(server)?;
    }
    Ok(())
}

#[test]
fn vagrant_up_works_in_a_terminal_and_can_be_repeated() -> Result<()> {
    let lab = boot("vagrant", "bookworm", 3)?;
    let package = offer_flotilla(&lab, "")?;
    let (m1, project) = (lab.machine("m1")?, lab.folder().join("project"));
    admit_alice(m1, lab.machines())?;
    for machine in lab.machines() {
        // as in every box
        machine.write_file("/etc/sudoers.d/alice", "alice ALL=NOPASSWD: ALL\n")?;
        install(machine, "iproute2")?;
        sh(machine, "rm -r /var/lib/apt/lists/*")?;
    }
    fs::create_dir_all(project.join("home"))?;
    fs::create_dir_all(project.join("target/package"))?;
    fs::rename(package, project.join("target/package/flotilla_1_amd64.deb"))?;
    fs::copy(
        m1.root().join("root/.ssh/id_ed25519"),
        project.join("home/key"),
    )?;
    fs::write(
        project.join("home/Vagrantfile"),
        include_str!("provider.rb"),
    )?;
    fs::copy(
        concat!(env!("CARGO_MANIFEST_DIR"), "/../Vagrantfile"),
        project.join("Vagrantfile"),
    )?;
    let vagrant = |arguments: &str| {
        let mut terminal = lab.command("script");
        terminal.args(["-qec", &format!("vagrant {arguments}"), "/dev/null"]);
        terminal
            .current_dir(&project)
            .env("VAGRANT_HOME", project.join("home"));
        terminal.envs([
            ("VAGRANT_DEFAULT_PROVIDER", "lab"),
            ("VAGRANT_CHECKPOINT_DISABLE", "1"),
        ]);
        let output = terminal.output()?;
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(output.status.success(), "vagrant {arguments}: {printed}");
        Ok(printed)
    };

    vagrant("up")?;
    ensure_one_cluster(lab.machines())?;
    vagrant("up --provision")?;
    let status = vagrant("ssh m1 -c 'sudo fleetctl cluster status'")?;
    ensure!(status.contains("192.168.56.13:7443"), "{status}");
    Ok(())
}

#[test]
fn the_playbook_creates_a_cluster_and_adds_a_machine() -> Result<()> {
    let lab = boot("ansible", BARE_DEBIAN, 4)?;
    offer_flotilla(&lab, "ansible-core python3-apt")?;
    let (laptop, servers) = lab.machines().split_last().context("no machine")?;
    admit_alice(laptop, servers)?;
    install(laptop, "ansible-core")?;
    laptop.write_file(
        "/root/units/playbook.yaml",
        include_str!("../../../../docs/examples/playbook.yaml"),
    )?;
    laptop.write_file("/root/units/password", PASSWORD)?;
    sh(
        laptop,
        "ln -s /mnt/shared/*.deb .; ssh-keyscan m1 m2 m3 >~/.ssh/known_hosts",
    )?;
    let play = |options: &str| {
        sh(
            laptop,
            &format!("ansible-playbook --become-password-file password {options} playbook.yaml"),
        )
    };

    play("-i m1,m2")?;
    play("-i m1,m2,m3 --limit m3")?;
    ensure_one_cluster(servers)?;
    let repeated = play("-i m1,m2,m3")?;
    ensure!(repeated.matches("changed=0").count() == 3, "{repeated}");
    Ok(())
}

#[test]
fn machines_that_boot_with_the_same_user_data_form_a_cluster() -> Result<()> {
    let lab = boot("cloud-init", BARE_DEBIAN, 3)?;
    offer_flotilla(&lab, "cloud-init curl")?;
    let user_data = include_str!("../../../../docs/examples/cloud-init.yaml")
        .replace("https://files.example.com", "file:///mnt/shared")
        .replace("10.0.0.1", &lab.machine("m1")?.address().to_string())
        .replace("TOKEN", TOKEN);
    for machine in lab.machines() {
        machine.write_file("/etc/cloud/cloud.cfg.d/99-lab.cfg", CLOUD_SETTINGS)?;
        machine.write_file("/var/lib/cloud/seed/nocloud/user-data", &user_data)?;
        machine.write_file(
            "/var/lib/cloud/seed/nocloud/meta-data",
            format!("instance-id: {}\n", machine.name()),
        )?;
        install(machine, "cloud-init iproute2")?;
        // an image has no lists of packages
        sh(machine, "rm -r /var/lib/apt/lists/*")?;
        machine.poweroff()?;
    }
    // a boot ends only when the machine has joined
    std::thread::scope(|scope| {
        let boots = Vec::from_iter(
            lab.machines()
                .iter()
                .map(|machine| scope.spawn(|| machine.boot())),
        );
        boots.into_iter().try_for_each(|boot| boot.join().unwrap())
    })?;
    for machine in lab.machines() {
        sh(
            machine,
            "cloud-init status --wait --long || { tail -n 30 /var/log/cloud-init-output.log; false; }",
        )?;
    }
    ensure_one_cluster(lab.machines())
}
