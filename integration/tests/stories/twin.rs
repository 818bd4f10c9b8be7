//! The twin test: one directory runs on a machine of a cluster, and on a machine without fleetd. A
//! probe in each unit reports what it observes, and the reports differ only as the manual says.

mod long;

use std::collections::BTreeSet;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Lab, Machine, wait_for};

use crate::eventually::TIMEOUT;
use crate::support::{fleet, stderr_of};

const MANUAL: &str = include_str!("../../../docs/reference/differences.md");

/// The name servers of the lab: one that answers, one that never does, and one for a single network.
const LIVE: &str = "10.99.0.1";
const DEAD: &str = "10.99.0.2";
const OTHER: &str = "10.99.0.3";

const PROBE: &str = "/srv/probe/busybox sh /srv/probe/probe.sh";

/// The beginning of the lines of a report that may differ, and the words of the manual for that.
type Difference = (&'static str, &'static str);

const NAMES: Difference = ("cluster-names", "The names in `fleet.internal` resolve");
const SERVERS: Difference = ("nameserver 169.254.15", "addresses of the relay");
const MOUNT_NAMESPACE: Difference = ("mount /run/systemd/incoming", "a mount namespace");
const RESOLV_CONF: [Difference; 3] = [
    ("mount /run/nscd", "`/run/nscd` is hidden"),
    ("mount /etc/resolv.conf", "`/etc/resolv.conf` is a mount"),
    (
        "mount /run/systemd/resolve/",
        "`/etc/resolv.conf` is a mount",
    ),
];
const FILES: Difference = ("mount /opt/fleet ro", "`/opt/fleet` is read-only");
const RELAY_LINK: Difference = ("interface fleet-relay", "interface `fleet-relay`");
const RESOLVED_LINK: [Difference; 3] = [
    NAMES,
    ("interface fleet-dns", "interface `fleet-dns`"),
    ("address fleet-dns", "169.254.0.153"),
];

/// A unit with a probe.
struct Subject {
    /// The name of its file. Its report has that name without the suffix.
    file: String,
    text: String,
    differences: Vec<Difference>,
}

impl Subject {
    /// A service. With `Files=` or a mention, it has the cluster's names.
    fn service(name: &str, options: &str) -> Subject {
        let text = format!(
            "[X-Fleet]\nUpdateSettleSec=0\n[Service]\nType=exec\n\
             ExecStart=sh -c '{PROBE} %N; exec sleep infinity'\n{options}\n"
        );
        let mut differences = Vec::new();
        if options.contains("Files=") {
            differences.push(FILES);
        }
        if options.contains("Files=") || options.contains("fleet.internal") {
            differences.extend([NAMES, SERVERS, MOUNT_NAMESPACE]);
            differences.extend(RESOLV_CONF);
        }
        let file = format!("{name}.service");
        Subject {
            file,
            text,
            differences,
        }
    }

    fn name(&self) -> &str {
        self.file.split('.').next().unwrap_or_default()
    }
}

/// Each feature alone, and all together.
fn services() -> Vec<Subject> {
    let features = [
        ("names", "[Service]\nEnvironment=DB=db.fleet.internal"),
        ("files", "[X-Fleet]\nFiles=data"),
        ("credential", "[Service]\nLoadCredential=password"),
        (
            "check",
            "[Service]\nPrivateTmp=yes\n[X-Fleet]\nHealthCheck=test -e /tmp/probed\n\
             HealthCheckIntervalSec=1",
        ),
    ];
    let all = features.map(|(_, options)| options).join("\n");
    let each = features.into_iter().chain([("plain", ""), ("all", &all)]);
    Vec::from_iter(each.map(|(name, options)| Subject::service(name, options)))
}

/// A cluster of `m1`, the machine `m2` without fleetd, and their name servers.
struct Twins {
    cluster: Cluster,
    servers: Vec<Child>,
    /// What may differ for every process in the machine's network.
    differences: Vec<Difference>,
}

impl Twins {
    /// The first name server of both machines is dead. `options` are those of their resolv.conf.
    fn boot(lab: Lab, options: &str) -> Result<Twins> {
        let mut cluster = Cluster::boot(lab, 1, Backing::EmbeddedStore, &fleet()?)?;
        cluster.lab.boot(2)?;
        let mut twins = Twins {
            cluster,
            servers: Vec::new(),
            differences: vec![RELAY_LINK],
        };
        let lab = &twins.cluster.lab;
        succeed(
            lab.command("ip")
                .args(["address", "add", OTHER, "dev", "lo"]),
        )?;
        for (address, answer) in [(LIVE, "10.99.0.77"), (OTHER, "10.99.0.78")] {
            let arguments = format!(
                "--keep-in-foreground --conf-file=/dev/null --pid-file= --no-resolv --no-hosts \
                 --user=root --bind-interfaces --listen-address={address} --local=/#/ \
                 --host-record=www.corp.test,{answer}"
            );
            let mut server = lab.command("dnsmasq");
            server.args(arguments.split(' ')).stderr(Stdio::null());
            twins.servers.push(server.spawn()?);
            wait_for("the name server", TIMEOUT, || {
                succeed(
                    lab.command("dig")
                        .args([&format!("@{address}"), "www.corp.test"]),
                )
            })?;
        }
        let shared = twins.cluster.machine("m1")?.shared_storage();
        std::fs::write(shared.join("probe.c"), include_str!("twin/probe.c"))?;
        std::fs::write(shared.join("probe.sh"), include_str!("twin/probe.sh"))?;
        let mut compiler = Command::new("musl-gcc");
        succeed(
            compiler
                .args(["-static", "-o", "tool", "probe.c"])
                .current_dir(shared),
        )?;
        twins.on_both(&format!(
            "mkdir -p /srv/probe /srv/twin; touch /srv/twin/lock; chmod -R a+w /srv/twin\n\
             cp /mnt/shared/tool /mnt/shared/probe.sh /usr/bin/busybox /srv/probe\n\
             ip neighbor add {DEAD} lladdr 02:00:00:00:00:02 dev host0\n\
             printf 'nameserver {DEAD}\\nnameserver {LIVE}\\nsearch corp.test\\noptions {options}\\n' \
             >/etc/resolv.conf"
        ))?;
        Ok(twins)
    }

    fn machines(&self) -> &[Machine] {
        self.cluster.lab.machines()
    }

    fn on_both(&self, script: &str) -> Result<()> {
        let run = |machine: &Machine| machine.read(["sh", "-ec", script]).map(drop);
        self.machines().iter().try_for_each(run)
    }

    /// Runs a directory with the subjects and further files on both machines, and compares the reports.
    fn compare(&self, subjects: &[Subject], others: &[(&str, &str)]) -> Result<()> {
        let (member, alone) = (self.cluster.machine("m1")?, self.cluster.machine("m2")?);
        let units = subjects.iter().map(|it| (&*it.file, &*it.text));
        let common = [("data/page", "hello"), ("credentials/password", "s3cret")];
        for (path, text) in units.chain(common).chain(others.iter().copied()) {
            member.write_file(format!("/root/units/app/{path}"), text)?;
            alone.write_file(format!("/root/units/app/{path}"), text)?;
        }
        let names = subjects.iter().map(Subject::name);
        alone.read(
            ["sh", "-ec", INSTALL_BY_HAND, "sh"]
                .into_iter()
                .chain(names),
        )?;
        self.cluster.fleetctl("apply app")?;
        // a shell of the machine is a subject, too
        self.on_both(&format!(
            "systemd-run --quiet --unit=machine {PROBE} machine"
        ))?;
        let machine = Subject::service("machine", "");
        let mut problems = Vec::new();
        for subject in subjects.iter().chain([&machine]) {
            problems.extend(self.unexpected(
                subject,
                &report(member, subject)?,
                &report(alone, subject)?,
            ));
        }
        ensure!(problems.is_empty(), "{}", problems.join("\n"));
        Ok(())
    }

    fn unexpected(&self, subject: &Subject, member: &Report, alone: &Report) -> Vec<String> {
        let allowed = [&subject.differences[..], &self.differences].concat();
        let is_allowed = |line: &&String| {
            let is_described =
                |(start, words): &Difference| line.starts_with(start) && MANUAL.contains(words);
            allowed.iter().any(is_described)
        };
        let is_replaced =
            |line: &&String| line.starts_with("nameserver") && allowed.contains(&SERVERS);
        let added = member.difference(alone).filter(|it| !is_allowed(it));
        let lost = alone
            .difference(member)
            .filter(|it| !is_allowed(it) && !is_replaced(it));
        let mut problems = Vec::from_iter(added.map(|line| format!("only on the cluster: {line}")));
        problems.extend(lost.map(|line| format!("only alone: {line}")));
        let libraries = 1 + usize::from(alone.iter().any(|line| line.contains("by glibc:")));
        let resolving = member.iter().filter(|line| line.starts_with(NAMES.0));
        if subject.differences.contains(&NAMES) && resolving.count() < libraries {
            problems.push("the cluster's names do not resolve".to_owned());
        }
        // equal reports prove nothing if no lookup works
        let resolves = alone.iter().any(|line| line.contains("by musl: 10.99.0.7"));
        if !resolves && !subject.text.contains("IPAddressAllow=localhost") {
            problems.push(format!("no name resolves alone: {alone:#?}"));
        }
        Vec::from_iter(problems.iter().map(|it| format!("{}: {it}", subject.file)))
    }
}

impl Drop for Twins {
    fn drop(&mut self) {
        for server in &mut self.servers {
            // it may have ended with its lab
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}

/// Does what an administrator would do with the directory, and starts the units in `$@`. The machines of
/// a lab run no generators by themselves.
const INSTALL_BY_HAND: &str = r#"cd /root/units/app
    mkdir -p /run/credstore; cp credentials/* /run/credstore
    for unit in $(ls | grep '[.]service$'); do
        cp "$unit" /etc/systemd/system
        if grep -q ^Files= "$unit"; then mkdir -p "/opt/fleet/${unit%.*}"; cp -r data "/opt/fleet/${unit%.*}"; fi
    done
    if command -v podman; then
        podman secret create password credentials/password
        QUADLET_UNIT_DIRS=$PWD /usr/lib/systemd/system-generators/podman-system-generator /run/systemd/system
    fi
    systemctl daemon-reload; systemctl start --no-block "$@""#;

type Report = BTreeSet<String>;

fn report(machine: &Machine, subject: &Subject) -> Result<Report> {
    let name = subject.name();
    let what = format!("the report of {name} on {}", machine.name());
    let text = wait_for(&what, TIMEOUT, || {
        machine.read_file(format!("/srv/twin/{name}"))
    });
    let text = text.with_context(|| machine.journal(name).unwrap_or_default())?;
    Ok(String::from_utf8(text)?
        .lines()
        .map(str::to_owned)
        .collect())
}

fn succeed(command: &mut Command) -> Result<()> {
    let output = command.output()?;
    ensure!(
        output.status.success(),
        "{command:?}: {}",
        stderr_of(&output)
    );
    Ok(())
}

#[test]
fn services_observe_what_they_would_without_a_cluster() -> Result<()> {
    Twins::boot(Lab::unique("twin")?, "timeout:1 attempts:3")?.compare(&services(), &[])
}
