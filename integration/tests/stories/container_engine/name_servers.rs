//! A container that gets the cluster's names keeps the name servers of Docker's configuration.

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Lab};

use crate::eventually::wait_for_output;
use crate::support::fleet;

/// Answers each query with 192.0.2.7.
const OFFICE_SERVER: &str = r#"import socket, sys
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind((sys.argv[1], 53))
while True:
    query, client = server.recvfrom(512)
    question = query[12:query.index(0, 12) + 5]
    answer = bytes.fromhex("c00c00010001000000050004c0000207")
    server.sendto(query[:2] + bytes.fromhex("81800001000100000000") + question + answer, client)
"#;

const CONFIGURE_DOCKER: &str = r#"echo "{\"dns\": [\"$1\"]}" >/etc/docker/daemon.json
    systemctl restart docker.service
    tar -C /usr/bin -c busybox | docker import - box"#;

const MAILER: &str = "[Service]
ExecStart=/usr/bin/docker run --init --rm --name mailer box /busybox sleep 9999
[X-Fleet]
ResolveNames=yes
";

#[test]
fn the_configured_name_servers_keep_working() -> Result<()> {
    let lab = Lab::unique("docker-dns")?.with_docker()?;
    let cluster = Cluster::boot(lab, 2, Backing::EmbeddedStore, &fleet()?)?;
    story(&cluster).with_context(|| cluster.logs())
}

fn story(cluster: &Cluster) -> Result<()> {
    let (machine, office) = (cluster.machine("m1")?, cluster.machine("m2")?);
    let server = office.address().to_string();
    office.write_file("/root/dns.py", OFFICE_SERVER)?;
    office.read(["systemd-run", "python3", "/root/dns.py", &server])?;
    machine.read(["sh", "-ec", CONFIGURE_DOCKER, "sh", &server])?;
    cluster.start(
        "mailer.service",
        &format!("{MAILER}MachineID={}\n", machine.id()),
    )?;

    let lookup = |name| format!("exec mailer docker exec mailer /busybox nslookup -type=a {name}");
    wait_for_output(cluster, &lookup("smtp.office.test"), "192.0.2.7")?;
    let address = machine.address().to_string();
    wait_for_output(cluster, &lookup("mailer.fleet.internal"), &address)?;
    // the unit's own processes keep the machine's servers
    let outside = cluster.try_fleetctl("exec mailer timeout 1 getent hosts smtp.office.test")?;
    ensure!(outside.stdout.is_empty(), "{outside:?}");
    Ok(())
}
