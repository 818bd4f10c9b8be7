//! What a round breaks, and how it repairs that.

use anyhow::Result;
use integration::{Cluster, Etcd};
use testkit::Rng;

use super::{APPLICATIONS, shell};
use crate::etcd_rights::grant;

#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    /// etcd's user may only read.
    Right,
    /// The repository of the database's backups is gone.
    Backup,
    Program {
        name: &'static str,
        machine: &'static str,
    },
    User {
        name: &'static str,
        machine: &'static str,
    },
    /// A firewall drops connections to the site's port.
    Port { machine: &'static str },
    /// The front cannot run.
    Helper { machine: &'static str },
}

impl Fault {
    pub(super) fn one_or_two(rng: &mut Rng) -> Vec<Fault> {
        let mut installation = || {
            let service = rng.pick(&APPLICATIONS.concat());
            (service, rng.pick(&service.installed_on))
        };
        let mut faults = vec![Fault::Right, Fault::Backup];
        let (service, machine) = installation();
        faults.push(Fault::Program {
            name: service.name,
            machine,
        });
        let (service, machine) = installation();
        faults.push(Fault::User {
            name: service.application,
            machine,
        });
        let mut any_machine = || rng.pick(&["m1", "m2", "m3"]);
        faults.push(Fault::Port {
            machine: any_machine(),
        });
        faults.push(Fault::Helper {
            machine: any_machine(),
        });
        rng.shuffle(&mut faults);
        faults.truncate(1 + rng.below(2));
        faults
    }

    pub(super) fn cause(self, cluster: &Cluster, etcd: &Etcd) -> Result<String> {
        let run = |machine, script: &str| shell(cluster, machine, script);
        match self {
            Fault::Right => grant(etcd, "read"),
            Fault::Backup => run("m1", "mv /mnt/shared/backups/db.service /mnt/shared/gone"),
            Fault::Program { name, machine } => run(machine, &format!("mv /srv/{name} /srv/gone")),
            Fault::User { name, machine } => {
                run(machine, &format!("sed -i s/^{name}:/gone:/ /etc/passwd"))
            }
            Fault::Port { machine } => run(
                machine,
                "nft 'table inet fault { chain input { type filter hook input priority 0; \
                 iif != lo tcp dport 8080 drop; }; }'",
            ),
            Fault::Helper { machine } => run(
                machine,
                "mount --bind /dev/null /usr/bin/caddy; systemctl stop fleet:front.service",
            ),
        }
    }

    /// A power cut may have removed a rule or a mount already.
    pub(super) fn repair(self, cluster: &Cluster, etcd: &Etcd) -> Result<String> {
        let run = |machine, script: &str| shell(cluster, machine, script);
        match self {
            Fault::Right => grant(etcd, "readwrite"),
            Fault::Backup => run(
                "m1",
                "mv -T /mnt/shared/gone /mnt/shared/backups/db.service",
            ),
            Fault::Program { name, machine } => run(machine, &format!("mv /srv/gone /srv/{name}")),
            Fault::User { name, machine } => {
                run(machine, &format!("sed -i s/^gone:/{name}:/ /etc/passwd"))
            }
            Fault::Port { machine } => {
                run(machine, "nft 'table inet fault; delete table inet fault'")
            }
            Fault::Helper { machine } => run(
                machine,
                "test -f /usr/bin/caddy || { umount /usr/bin/caddy; systemctl start fleet:front.service; }",
            ),
        }
    }
}
