//! `fleetd end-connections MEASURE...`, which runs outside of fleetd's sandbox: fleetd itself may neither
//! end connections nor enter the namespaces of containers.
//!
//! Each argument is a [`Measure`] as JSON. During an upgrade, an earlier fleetd may run this program.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use model::superseded::Measure;
use network::Connection;
use nix::sched::{CloneFlags, setns};
use os::program::{Task, own_program};
use unitfile::UnitName;

/// The command of fleetd that calls [`end_connections`].
pub const COMMAND: &str = "end-connections";

const TIMEOUT: Duration = Duration::from_secs(30);

/// The most measures on one command line.
const MEASURES_PER_TASK: usize = 1000;

/// Has tasks carry out the measures.
pub(crate) async fn run(measures: &BTreeSet<Measure>) -> io::Result<()> {
    for batch in Vec::from_iter(measures).chunks(MEASURES_PER_TASK) {
        let program = own_program().display().to_string();
        let arguments = batch
            .iter()
            .map(serde_json::to_string)
            .collect::<Result<Vec<_>, _>>()?;
        let mut line = vec![&*program, COMMAND];
        line.extend(arguments.iter().map(String::as_str));
        let task = Task::new("End the connections to servers that are gone", &line);
        let task = task.properties(["DefaultDependencies=no"]);
        let output = task.start()?.wait(TIMEOUT).await?.checked()?;
        for (count, unit) in output.lines().filter_map(|line| line.split_once(' ')) {
            tracing::info!(%unit, %count, "ended the connections to a superseded copy");
        }
    }
    Ok(())
}

/// Carries out measures in the network namespaces of all processes, which includes those of containers.
/// Prints a line for each superseded unit, with the number of its connections and its name.
///
/// # Errors
/// An argument is malformed, or the connections of a namespace cannot be ended. The other namespaces
/// are still visited.
pub fn end_connections(arguments: &[String]) -> io::Result<()> {
    let measures = arguments.iter().map(|text| serde_json::from_str(text));
    let mut work = Work::new(measures.collect::<Result<_, _>>()?);
    let mut result = Ok(());
    for namespace in network_namespaces() {
        let entered = setns(namespace, CloneFlags::CLONE_NEWNET).map_err(io::Error::from);
        result = result.and(entered.and_then(|()| work.visit_namespace()));
    }
    for (unit, count) in work.counts {
        writeln!(io::stdout(), "{count} {unit}")?;
    }
    result
}

/// Opens each namespace once. A process that ends meanwhile is left out.
fn network_namespaces() -> impl Iterator<Item = File> {
    let mut seen = BTreeSet::new();
    os::file::entries("/proc")
        .filter_map(|process| File::open(process.path().join("ns/net")).ok())
        .filter(move |file| file.metadata().is_ok_and(|it| seen.insert(it.ino())))
}

struct Work {
    measures: BTreeSet<Measure>,
    superseded: BTreeMap<SocketAddr, UnitName>,
    counts: BTreeMap<UnitName, usize>,
}

impl Work {
    fn new(measures: BTreeSet<Measure>) -> Work {
        let superseded = BTreeMap::from_iter(measures.iter().filter_map(|measure| match measure {
            Measure::End(socket, unit) | Measure::EndIfUnreachable(socket, unit) => {
                Some((*socket, unit.clone()))
            }
            Measure::Probe(_) | Measure::ProbeAll => None,
        }));
        let counts = superseded.values().map(|unit| (unit.clone(), 0)).collect();
        Work {
            measures,
            superseded,
            counts,
        }
    }

    fn visit_namespace(&mut self) -> io::Result<()> {
        let probes_all = self.measures.contains(&Measure::ProbeAll);
        for connection in Connection::list()? {
            let ip = connection.remote.ip();
            if let Some(unit) = self.superseded.get(&connection.remote) {
                connection.end()?;
                *self.counts.entry(unit.clone()).or_default() += 1;
            } else if (probes_all && !ip.is_loopback())
                || self.measures.contains(&Measure::Probe(ip))
            {
                // this fails for a connection whose own address the machine has lost
                _ = connection.probe();
            }
        }
        Ok(())
    }
}
