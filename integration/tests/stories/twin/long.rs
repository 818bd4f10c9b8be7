//! The twins with systemd 257, with podman, and with systemd-resolved.

use anyhow::{Result, ensure};
use integration::{Lab, wait_for};

use super::{
    Difference, LIVE, NAMES, OTHER, PROBE, RESOLVED_LINK, SERVERS, Subject, TIMEOUT, Twins,
    services,
};

const MENTION: &str = "Environment=DB=db.fleet.internal";

/// podman passes systemd-resolved by, and takes its file with the servers behind it.
const STUB: Difference = (
    "options edns0",
    "even if they are on the loopback interface",
);

const OWNER: Difference = (
    "variable FLEET_CONTAINER_OWNER=",
    "the variable `FLEET_CONTAINER_OWNER`",
);

const CREATE_IMAGE: &str = "mkdir -p /var/lib/image/bin /var/lib/image/tmp /var/lib/image/srv/twin
    cd /var/lib/image; chmod 1777 tmp; cp -r /srv/probe srv
    for name in $(busybox --list); do ln -s /srv/probe/busybox bin/$name; done
    tar -cf ../image.tar .; podman import -q ../image.tar localhost/probe";

impl Subject {
    fn container(name: &str, options: &str) -> Subject {
        let text = format!(
            "[X-Fleet]\nUpdateSettleSec=0\n[Container]\nImage=localhost/probe\nRunInit=true\n\
             Volume=/srv/twin:/srv/twin\nExec=sh -c '{PROBE} %N; exec sleep 9999'\n{options}\n"
        );
        let has_names = options.contains(MENTION);
        Subject {
            file: format!("{name}.container"),
            text,
            differences: Vec::from_iter([NAMES, SERVERS].into_iter().filter(|_| has_names)),
        }
    }

    fn with(mut self, differences: &[Difference]) -> Subject {
        self.differences.extend(differences);
        self
    }
}

impl Twins {
    fn with_resolved(mut self) -> Result<Twins> {
        for machine in self.machines() {
            machine.install_resolved(&format!("DNS={LIVE}\nDomains=corp.test\nFallbackDNS="))?;
        }
        self.differences.extend(RESOLVED_LINK);
        Ok(self)
    }

    /// Only the machines with podman may load the programs of BPF that filter addresses.
    fn compare_services_with_podman(&self) -> Result<()> {
        self.on_both(CREATE_IMAGE)?;
        let mut subjects = services();
        for (name, allowed) in [("server-allowed", LIVE), ("server-denied", "localhost")] {
            let options = format!("{MENTION}\nIPAddressDeny=any\nIPAddressAllow={allowed}");
            // with systemd-resolved, the machine's server is on the loopback interface
            let options = options.replace(LIVE, &format!("{LIVE} 127.0.0.53"));
            subjects.push(Subject::service(name, &options));
        }
        let run = format!(
            "ExecStart=\nExecStart=podman run --rm --init -v /srv/twin:/srv/twin localhost/probe \
             sh -c '{PROBE} %N; exec sleep 9999'\n[X-Fleet]\nFiles=data"
        );
        subjects.push(Subject::service("starts-container", &run).with(&[STUB, OWNER]));
        self.compare(&subjects, &[])
    }

    fn compare_containers(&self) -> Result<()> {
        self.on_both(CREATE_IMAGE)?;
        let check = "HealthCmd=test ! -e /srv/twin/sick || ! echo failed >>/srv/twin/%N.checks\n\
                     HealthInterval=2s\nHealthRetries=4\nHealthOnFailure=kill";
        let names = format!("{MENTION}\nNetwork=podman");
        let features = [
            ("names", &*names),
            ("files", "Volume=./data:/data:ro"),
            ("secret", "Secret=password"),
            ("check", check),
        ];
        let all = features.map(|(_, options)| options).join("\n");
        let each = features.into_iter().chain([
            ("plain", ""),
            ("all", &all),
            ("built", "Image=app.build"),
        ]);
        let mut subjects = Vec::from_iter(each.map(|(name, it)| Subject::container(name, it)));
        for (name, option) in [
            ("on-host", "Network=host"),
            ("with-dns", "Network=with-dns.network"),
            ("without-dns", "Network=without-dns.network"),
            ("own-dns", "Network=own-dns.network"),
            ("in-pod", "Pod=app.pod"),
        ] {
            subjects.push(Subject::container(name, &format!("{MENTION}\n{option}")));
        }
        let joining = format!("{MENTION}\nNetwork=owner.container");
        subjects.push(Subject::container("joining", &joining));
        subjects.push(Subject::container("owner", "Network=podman").with(&[NAMES, SERVERS]));
        let layers = ("mount /dev/.fleet/", "in `/dev/.fleet`");
        subjects.push(Subject::container("chown", "User=42\nVolume=./own:/data:U").with(&[layers]));
        subjects.push(Subject::container(
            "chown-ro",
            "User=43\nVolume=./file:/data/file:ro,U",
        ));
        let others = [
            ("own/page", "changes its owner"),
            ("file", "changes its owner"),
            ("with-dns.network", "[Network]\n"),
            ("without-dns.network", "[Network]\nDisableDNS=true\n"),
            ("own-dns.network", &format!("[Network]\nDNS={OTHER}\n")),
            ("app.pod", "[Pod]\nNetwork=podman\n"),
            (
                "app.build",
                "[Build]\nImageTag=localhost/built\nFile=source/Containerfile\n\
                 SetWorkingDirectory=source\n",
            ),
            (
                "source/Containerfile",
                "FROM localhost/probe\nCOPY . /data\n",
            ),
            ("source/.containerignore", "*.key\nContainerfile\n"),
            ("source/.settings", "hidden"),
            ("source/tls.key", "excluded"),
        ];
        self.compare(&subjects, &others)?;

        // the time until podman kills a container, in checks
        self.on_both("touch /srv/twin/sick")?;
        for machine in self.machines() {
            for name in ["check", "all"] {
                wait_for(&format!("{name} to be killed"), TIMEOUT, || {
                    machine.read(["systemctl", "is-failed", name])
                })?;
                let checks = machine.read(["cat", &format!("/srv/twin/{name}.checks")])?;
                ensure!(
                    checks.lines().count() == 4,
                    "{name} on {}: {checks}",
                    machine.name()
                );
            }
        }
        Ok(())
    }
}

/// podman's name server needs several seconds to get past a dead one.
fn with_podman(name: &str) -> Result<Twins> {
    Twins::boot(Lab::unique(name)?.with_podman()?, "timeout:8 attempts:1")
}

#[test]
fn services_with_systemd_resolved() -> Result<()> {
    let twins = Twins::boot(Lab::unique("twin-r")?, "timeout:1")?;
    twins.with_resolved()?.compare(&services(), &[])
}

#[test]
fn services_on_systemd_257() -> Result<()> {
    with_podman("twin-257")?.compare_services_with_podman()
}

#[test]
fn services_on_systemd_257_with_systemd_resolved() -> Result<()> {
    let twins = with_podman("twin-257-r")?.with_resolved()?;
    twins.compare_services_with_podman()
}

#[test]
fn containers() -> Result<()> {
    with_podman("twin-c")?.compare_containers()
}

#[test]
fn containers_with_systemd_resolved() -> Result<()> {
    with_podman("twin-c-r")?
        .with_resolved()?
        .compare_containers()
}

#[test]
fn services_beside_nscd() -> Result<()> {
    let twins = Twins::boot(Lab::unique("twin-n")?, "timeout:1 attempts:3")?;
    twins.on_both(
        "mkdir -p /run/nscd /var/cache/nscd; echo 'enable-cache hosts yes' >/etc/nscd.conf
        systemd-run --quiet --unit=cache --property=Type=forking nscd",
    )?;
    twins.compare(&services(), &[])
}

#[test]
fn systemd_resolved_keeps_its_fallback_servers() -> Result<()> {
    let mut twins = Twins::boot(Lab::unique("twin-f")?, "timeout:1")?;
    twins.on_both(": >/etc/resolv.conf")?;
    for machine in twins.machines() {
        machine.install_resolved(&format!("FallbackDNS={LIVE}"))?;
    }
    twins.differences.extend(RESOLVED_LINK);
    twins.compare(&services(), &[])
}
