//! Many services that do nothing, started by one command.

use anyhow::{Result, ensure};

use crate::Cluster;

/// How the services get to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Submission {
    /// `fleetctl start`, with instances of one template.
    Start,
    /// `fleetctl apply`, with a different file for each service.
    Apply,
}

/// Services whose files are in a directory of the machine with fleetctl.
pub struct ManyUnits<'a> {
    cluster: &'a Cluster,
    submission: Submission,
    name: String,
    count: usize,
}

impl<'a> ManyUnits<'a> {
    /// Writes the files of `count` services whose names begin with `name`.
    ///
    /// # Errors
    /// The machine is down.
    pub fn write(
        cluster: &'a Cluster,
        submission: Submission,
        name: &str,
        count: usize,
    ) -> Result<Self> {
        let units = ManyUnits {
            cluster,
            submission,
            name: name.to_owned(),
            count,
        };
        let service = r"printf '%s\n' [Service] 'ExecStart=/bin/sleep infinity'";
        units.run(&match submission {
            Submission::Start => format!("{service} >{name}@.service"),
            Submission::Apply => format!(
                "for n in {{1..{count}}}; do \
                     {service} Environment=N=$n [X-Fleet] UpdateSettleSec=0 >{name}x$n.service; done"
            ),
        })?;
        Ok(units)
    }

    /// Runs the command, which waits for the services.
    ///
    /// # Errors
    /// The command fails.
    pub fn start(&self) -> Result<()> {
        let ManyUnits { name, count, .. } = self;
        self.run(&match self.submission {
            Submission::Start => format!("fleetctl start {name}@{{1..{count}}}"),
            Submission::Apply => "fleetctl apply .".to_owned(),
        })
    }

    /// Removes the services from the machines and from the cluster.
    ///
    /// # Errors
    /// Not all of them were active, or a command fails.
    pub fn remove(self) -> Result<()> {
        let ManyUnits { name, count, .. } = &self;
        let mut rows = self.cluster.units()?;
        rows.retain(|row| row.unit.starts_with(name) && row.active == "active");
        ensure!(
            rows.len() == *count,
            "{} of {count} units are active",
            rows.len()
        );
        self.run(&match self.submission {
            Submission::Start => {
                format!("for verb in unload destroy; do fleetctl --request-timeout=120 $verb {name}@{{1..{count}}}; done")
            }
            Submission::Apply => format!("rm ./*.service; fleetctl apply --prune --set {name} ."),
        })
    }

    fn run(&self, script: &str) -> Result<()> {
        let script = format!(
            "mkdir -p /root/{0}; cd /root/{0}; exec >/dev/null; {script}",
            self.name
        );
        self.cluster
            .fleetctl_machine()?
            .read(["bash", "-ec", &script])
            .map(drop)
    }
}
