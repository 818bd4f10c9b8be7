//! Scans clusters that run the shipped examples, in the network and then with `--closed`.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use integration::{Lab, Uplink, wait_for};

use super::{expect, form, rent, sh};
use crate::eventually::TIMEOUT;

/// What an operator prepares and adapts. The example `nginx` stands for the cloud's provider.
const PREPARE: &str = r"cd /root/units
    find examples -type f -exec sed -i 's/10\.0\.0\.\([123]\):/10.99.0.1\1:/; s/10\.0\.0\./10.99.0./
        s|https://api.provider.example|http://127.0.0.1:8080|; /^MachineMetadata=/d' {} +
    for name in password db_password secret_key superuser replication api store; do
        echo $name=0123456789abcdef0123456789abcdef
    done >lab.env
    printf 'site=http://site.test\ndb_port=15432\nrepository=file:///srv/app\nset=app\n' >>lab.env
    for name in db-password kv-password provider-token; do printf sesame | fleetctl credential set $name; done
    echo 'user default on >sesame ~* &* +@all' | fleetctl credential set cache-users
    fleetctl cluster user add prometheus --role viewer
    fleetctl credential set prometheus.json prometheus.json";

/// Prints the ports of the arguments `ADDRESS/PORT` that accept a connection.
const SCAN: &str =
    r#"for it; do timeout 3 bash -c "exec 3<>/dev/tcp/$it" && echo "${it#*/}" & done; wait"#;

/// Examples whose names and ports fit into one cluster.
struct Group {
    /// Files and directories, relative to `unitfiles/examples`.
    examples: &'static str,
    public: &'static [u16],
    /// The further ports that are open to the private network of the provider.
    for_neighbors: &'static [u16],
    /// The closed ports, apart from automatic ones.
    private: &'static [u16],
    /// A script that succeeds on each machine if the examples work.
    test: &'static str,
}

const SHOP: Group = Group {
    examples: "../shop cache.service echo.socket echo.service prometheus",
    public: &[80, 7007],
    for_neighbors: &[6379],
    private: &[15432],
    test: "curl -sSm5 localhost | grep Anchor; timeout 5 redis-cli -h 10.99.0.50 -a sesame ping | grep PONG",
};

const TUTORIAL: Group = Group {
    examples: "django sessions.service hello.service monitor.service ping.service pong.service \
               backup.timer backup.service myapp.service container.service gitops",
    public: &[],
    for_neighbors: &[],
    private: &[6379, 15432],
    test: "fleetctl exec web@1 django-admin migrate --check",
};

const FAILOVER: Group = Group {
    examples: "nginx front redis postgres cloud web@.service",
    public: &[80, 8080],
    for_neighbors: &[5432, 6379],
    private: &[],
    test: r"curl -sSm5 10.99.0.53 | grep Welcome; /usr/lib/postgresql/15/bin/pg_isready -h 10.99.0.51
        printf 'set a b\nwait 2 1000\n' | timeout 5 redis-cli -h 10.99.0.52 -a sesame | grep -x 2",
};

const PATRONI: Group = Group {
    examples: "postgres-ha site balancer",
    public: &[80],
    for_neighbors: &[],
    private: &[5432, 8008, 8081, 8082, 8083, 8432, 8433],
    test: "curl -sSfm5 10.99.0.80; fleetctl exec db /usr/lib/postgresql/15/bin/pg_isready -h db.fleet.internal",
};

/// The examples that have no port to close.
const WITHOUT_PRIVATE_PORT: [&str; 1] = ["shop-address.conf"];

impl Group {
    fn run(&self, name: &str) -> Result<()> {
        let lab = rent(name, &[Uplink::Private; 3])?;
        let m1 = lab.machine("m1")?;
        form(&lab, "--network")?;
        m1.copy_example("examples")?;
        m1.copy_example("shop")?;
        sh(m1, PREPARE)?;
        let fleetctl = |line: &str| sh(m1, &format!("cd /root/units/examples; fleetctl {line}"));
        let (units, sets): (Vec<_>, Vec<_>) = self
            .examples
            .split(' ')
            .partition(|it| std::path::Path::new(it).extension().is_some());
        for set in sets {
            fleetctl(&format!("apply --var-file ../lab.env {set}"))?;
        }
        if !units.is_empty() {
            let units = units.join(" ").replace("@.", "@1.");
            fleetctl(&format!("load {units}"))?;
            // its socket starts it
            fleetctl(&format!("start {}", units.replace("echo.service", "")))?;
        }
        self.check(&lab)?;
        fleetctl("cluster network enable --closed --yes")?;
        self.check(&lab).context("with --closed")
    }

    fn check(&self, lab: &Lab) -> Result<()> {
        for machine in lab.machines() {
            expect(machine, self.test, &[])?;
        }
        let expected = [self.public, self.for_neighbors, self.private].concat();
        let ports = wait_for("the examples to listen", TIMEOUT, || {
            let ports = listening_ports(lab)?;
            ensure!(
                expected.iter().all(|port| ports.contains(port)),
                "{ports:?}"
            );
            Ok(ports)
        })?;
        let public = ["203.0.113.11", "203.0.113.12", "203.0.113.13"];
        scan(|| lab.outside("bash"), &public, &ports, self.public).context("from outside")?;
        let private = ["10.99.0.11", "10.99.0.12", "10.99.0.13", "10.99.0.50"];
        scan(
            || lab.command("bash"),
            &private,
            &ports,
            &[self.public, self.for_neighbors].concat(),
        )
        .context("from a neighbor")
    }
}

/// The TCP ports of all programs but fleetd, which has the cluster's port and that of `cluster check`.
fn listening_ports(lab: &Lab) -> Result<BTreeSet<u16>> {
    let mut ports = BTreeSet::new();
    for machine in lab.machines() {
        for port in sh(
            machine,
            r"ss -Hltnp | grep -vw fleetd | grep -oP ':\K\d+(?= )' || true",
        )?
        .lines()
        {
            ports.insert(port.parse()?);
        }
    }
    Ok(ports)
}

/// Waits until the `open` ports answer, and fails if another port does.
fn scan(
    bash: impl Fn() -> Command,
    addresses: &[&str],
    ports: &BTreeSet<u16>,
    open: &[u16],
) -> Result<()> {
    let targets = Vec::from_iter(
        addresses
            .iter()
            .flat_map(|address| ports.iter().map(move |port| format!("{address}/{port}"))),
    );
    let (open, mut found) = (
        BTreeSet::from_iter(open.iter().map(u16::to_string)),
        BTreeSet::new(),
    );
    wait_for("the open ports", TIMEOUT, || {
        let output = bash().args(["-c", SCAN, "scan"]).args(&targets).output()?;
        found.extend(String::from_utf8(output.stdout)?.lines().map(str::to_owned));
        ensure!(found.is_superset(&open), "only {found:?} of {open:?}");
        Ok(())
    })?;
    ensure!(found == open, "{found:?} answer, instead of {open:?}");
    Ok(())
}

#[test]
fn each_example_is_scanned() -> Result<()> {
    let groups = [SHOP, TUTORIAL, FAILOVER, PATRONI];
    let scanned = Vec::from_iter(groups.iter().flat_map(|group| group.examples.split(' ')));
    for entry in std::fs::read_dir(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../unitfiles/examples"
    ))? {
        let name = entry?.file_name();
        ensure!(
            scanned
                .iter()
                .chain(&WITHOUT_PRIVATE_PORT)
                .any(|it| name == *it),
            "{} is in no group",
            name.display()
        );
    }
    Ok(())
}

#[test]
fn the_shop_opens_only_its_front() -> Result<()> {
    SHOP.run("scan-shop")
}

#[test]
fn the_tutorial_opens_no_port() -> Result<()> {
    TUTORIAL.run("scan-tutorial")
}

#[test]
fn databases_at_an_address_answer_only_their_network() -> Result<()> {
    FAILOVER.run("scan-failover")
}

#[test]
fn patroni_opens_no_port() -> Result<()> {
    PATRONI.run("scan-patroni")
}
