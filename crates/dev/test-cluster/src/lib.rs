//! A cluster that is changed by lines of text, such as `machine a zone=1` or `lose a`.
//!
//! The scenarios of `scheduler` and `operations` share these lines.
// a line that cannot be read fails its test
#![allow(clippy::unwrap_used)]

mod conditions;
mod plans;
mod states;
mod volumes;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use model::resources::parse_memory;
use model::{Assignment, Cluster, Cordon, Machine, MachineId, RecordChange, UnitRecord, UnitState};
use model::{ChangeSet, FileRecord};
use scheduler::PlanContext;
use unitfile::{Hash, UnitFile, UnitName, UnitOption};

/// A cluster, with the lines that led to it for failure reports.
#[derive(Default)]
pub struct TestCluster {
    /// The records.
    pub cluster: Cluster,
    /// The records that changed since a test last took them.
    pub changes: ChangeSet,
    /// The time and the options of the next plan.
    pub context: PlanContext,
    /// Remembers how long stops have waited for the disruption budget.
    planner: scheduler::Planner,
    /// The records when a restore was noticed, if that was before `recover`.
    noticed: Option<scheduler::Noticed>,
    lines: Vec<String>,
}

impl fmt::Debug for TestCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\n{}\n", self.lines.join("\n"))
    }
}

impl TestCluster {
    /// Carries out one line. Returns what it prints.
    pub fn line(&mut self, line: &str) -> String {
        let words: Vec<&str> = line.split_whitespace().collect();
        self.cluster.revision += 1;
        self.lines.push(line.to_owned());
        match words.as_slice() {
            ["machine", id, metadata @ ..] => self.machine(id, metadata),
            ["podman", id, version] => {
                let mut machine = self.cluster.machines[*id].clone();
                machine.podman = model::quadlet::PodmanVersion::parse(version);
                self.apply(RecordChange::Machine(machine_id(id), Some(machine)));
            }
            ["finds", id, subject, status, reason @ ..] => self.finds(id, subject, status, reason),
            ["checks-needs"] => self.checks_needs(),
            ["address", id, address] => self.address(id, address),
            ["own-unit", id, name] => self.own_unit(id, name),
            ["network", id, interface, network] => self.network(id, interface, network),
            ["disconnect", id, interface] => self.disconnect(id, interface),
            ["unusable", id, ip] => self.unusable(id, ip),
            ["broken-network", id] => self.join_network(id, "wg is not installed"),
            ["working-network", id] => self.join_network(id, ""),
            ["witness", id] => {
                let (witness, machine) = (true, self.cluster.machines[*id].clone());
                self.apply(RecordChange::Machine(
                    machine_id(id),
                    Some(Machine { witness, ..machine }),
                ));
            }
            ["requires-epoch", id, epoch] => {
                let mut machine = self.cluster.machines[*id].clone();
                machine.min_epoch = epoch.parse().unwrap();
                self.apply(RecordChange::Machine(machine_id(id), Some(machine)));
            }
            ["rejoin", id, facts @ ..] => self.rejoin(id, facts),
            ["fleetd-down", id] => {
                let (restarting, machine) = (true, self.cluster.machines[*id].clone());
                let machine = Machine {
                    restarting,
                    ..machine
                };
                self.apply(RecordChange::Machine(machine_id(id), Some(machine)));
            }
            ["lose", id] => self.apply(RecordChange::Machine(machine_id(id), None)),
            ["metadata", id, pair] => self.metadata(id, pair),
            ["unit", name, state, options @ ..] => self.unit(name, state, options),
            ["set", name, state] => self.set(name, state),
            ["destroy", name] => {
                self.apply(RecordChange::Unit(unit(name), None));
                let revision = self.cluster.revision;
                self.apply(RecordChange::Destroyed(unit(name), Some(revision)));
            }
            ["lose-record", name] => self.apply(RecordChange::Unit(unit(name), None)),
            ["lose-assignment", machine, name] => {
                self.apply(RecordChange::Assignment(
                    machine_id(machine),
                    unit(name),
                    None,
                ));
            }
            ["removed", machine, name] => {
                self.apply(RecordChange::UnitState(
                    unit(name),
                    machine_id(machine),
                    None,
                ));
                self.apply(RecordChange::Assignment(
                    machine_id(machine),
                    unit(name),
                    None,
                ));
            }
            ["lose-file", name] => self.lose_file(name),
            ["leaving", id] => self.leaving(id),
            ["runs", machine, name] => self.runs(machine, name),
            ["starts", machine, name] => self.starts(machine, name),
            ["crashes", machine, name] => self.crashes(machine, name),
            ["exits", machine, name] => {
                let state = UnitState {
                    crash: model::activity::CLEAN_EXIT.into(),
                    ..self.running(name)
                };
                self.apply(RecordChange::UnitState(
                    unit(name),
                    machine_id(machine),
                    Some(state),
                ));
            }
            ["runs-job", machine, name] => self.runs_job(machine, name),
            ["set-if-exists", name, state] if self.cluster.units.contains_key(*name) => {
                self.set(name, state)
            }
            ["set-if-exists", ..] => {}
            ["fails", machine, name, times] => {
                let failures = times.parse().unwrap();
                let (active, failures) = ("failed".into(), failures);
                let state = UnitState {
                    active,
                    failures,
                    ..self.running(name)
                };
                self.apply(RecordChange::UnitState(
                    unit(name),
                    machine_id(machine),
                    Some(state),
                ));
            }
            ["health", machine, name, status, failures, output @ ..] => {
                let state = UnitState {
                    health: Some(model::Health {
                        status: status.parse().unwrap(),
                        output: output.join(" "),
                        ..model::Health::default()
                    }),
                    failures: failures.parse().unwrap(),
                    ..self.running(name)
                };
                let (name, machine) = (unit(name), machine_id(machine));
                self.apply(RecordChange::UnitState(name, machine, Some(state)));
            }
            ["fails-if-exists", machine, name] if self.cluster.units.contains_key(*name) => {
                return self.line(&format!("fails {machine} {name} 3"));
            }
            ["fails-if-exists", ..] => {}
            ["skips", machine, name, condition] => self.skips(machine, name, condition),
            ["skips-if-exists", machine, name] if self.cluster.units.contains_key(*name) => {
                self.skips(machine, name, "ConditionPathExists=/data");
            }
            ["skips-if-exists", ..] => {}
            ["restart-alone", name] => {
                let mut record = UnitRecord::from(&self.cluster.units[*name]);
                let (verb, serial) = (model::Verb::Restart, 1);
                record.order = Some(model::Order { verb, serial });
                self.apply(RecordChange::Unit(unit(name), Some(record)));
            }
            ["start-again", name] => {
                let mut record = UnitRecord::from(&self.cluster.units[*name]);
                record.start_request = self.context.now.as_millis().try_into().unwrap();
                self.apply(RecordChange::Unit(unit(name), Some(record)));
            }
            ["between-runs", machine, name] => self.between_runs(machine, name),
            ["waits-to-start", machine, name] => self.waits_to_start(machine, name),
            ["cannot-fetch", machine, name] => self.cannot_fetch(machine, name),
            ["unwritable", machine, name] => self.unwritable(machine, name),
            ["unwritable-if-exists", machine, name] if self.cluster.units.contains_key(*name) => {
                self.unwritable(machine, name);
            }
            ["unwritable-if-exists", ..] => {}
            ["stopped", machine, name] => {
                self.apply(RecordChange::UnitState(
                    unit(name),
                    machine_id(machine),
                    None,
                ));
            }
            ["assigned", machine, name, state] => self.assigned(machine, name, state),
            ["target", name, machine] => {
                self.apply(RecordChange::Target(unit(name), Some(machine_id(machine))));
            }
            ["plan"] => return self.plan(),
            ["notice-restore"] => self.noticed = Some(scheduler::Noticed::of(&self.cluster)),
            ["recover"] => return self.recover(),
            ["orphans"] => return self.orphans(),
            ["why", name] => return self.why(name),
            ["remedies", name] => return self.remedies(name),
            ["advance", seconds] => {
                self.context.now += Duration::from_secs(seconds.parse().unwrap())
            }
            ["unresponsive", ids @ ..] => {
                self.context.unresponsive = ids.iter().map(|id| machine_id(id)).collect();
            }
            ["forget", id] => self.forget(id),
            ["move", name, machine, flags @ ..] => {
                let (machine, force) = (machine_id(machine), flags == ["--force"]);
                let request = model::MoveRequest { machine, force };
                self.apply(RecordChange::MoveRequest(unit(name), Some(request)));
            }
            ["rebalance", max] => return self.rebalance(max.parse().unwrap()),
            ["capacity", id, memory] => self.capacity(id, memory),
            ["cordon", machine, reason @ ..] => {
                let cordon = Cordon {
                    reason: reason.join(" "),
                    ..Cordon::default()
                };
                self.cordon(machine, Some(cordon));
            }
            ["drain", machine, max, reason @ ..] => {
                let cordon = Cordon {
                    reason: reason.join(" "),
                    drain: Some(max.parse().unwrap()),
                    ..Cordon::default()
                };
                self.cordon(machine, Some(cordon));
            }
            ["drain-all", machine] => {
                let cordon = Cordon {
                    drain: Some(u32::MAX),
                    drain_sticky: true,
                    ..Cordon::default()
                };
                self.cordon(machine, Some(cordon));
            }
            ["grace", machine, seconds] => {
                let grace = Duration::from_secs(seconds.parse().unwrap());
                let cordon = Cordon {
                    grace,
                    ..Cordon::default()
                };
                self.cordon(machine, Some(cordon));
            }
            ["uncordon", machine] => self.cordon(machine, None),
            ["volume", name, rest @ ..] => self.volume(name, rest),
            ["btrfs", machines @ ..] => self.btrfs(machines),
            ["show"] => return self.show(),
            _ => panic!("no such line: {line}"),
        }
        String::new()
    }

    fn cordon(&mut self, machine: &str, cordon: Option<Cordon>) {
        self.apply(RecordChange::Cordon(machine_id(machine), cordon));
    }

    /// Changes a record.
    pub fn apply(&mut self, event: RecordChange) {
        self.cluster.apply_tracked(event, &mut self.changes);
    }

    /// A machine registers, with two processors and the given memory.
    pub fn machine(&mut self, id: &str, metadata: &[&str]) {
        let pairs = metadata.iter().map(|pair| pair.split_once('=').unwrap());
        let (memory, pairs): (Vec<_>, Vec<_>) = pairs.partition(|(key, _)| *key == "memory");
        let memory = memory
            .first()
            .map_or(0, |(_, size)| parse_memory(size).unwrap());
        let id = machine_id(id);
        let machine = Machine {
            metadata: pairs
                .into_iter()
                .map(|(key, value)| (key.into(), value.into()))
                .collect(),
            generation: self.cluster.revision,
            capacity: model::Resources { memory, cpu: 2000 },
            ..Machine::new(id.clone())
        };
        self.apply(RecordChange::Machine(id, Some(machine)));
    }

    /// A machine registers again without a reboot.
    fn rejoin(&mut self, id: &str, facts: &[&str]) {
        self.machine(id, &[]);
        let machine = Machine {
            rejoined: true,
            early_expiry: facts != ["with-agent-ttl"],
            ..self.cluster.machines[id].clone()
        };
        self.apply(RecordChange::Machine(machine_id(id), Some(machine)));
    }

    /// An operator forgets a lost machine.
    fn forget(&mut self, id: &str) {
        self.apply(RecordChange::Forgotten(machine_id(id), true));
    }

    /// A machine's capacity changes.
    fn capacity(&mut self, id: &str, memory: &str) {
        if let Some(mut machine) = self.cluster.machines.get(id).cloned() {
            machine.capacity.memory = parse_memory(memory).unwrap();
            machine.capacity.cpu = 2000;
            self.apply(RecordChange::Machine(machine_id(id), Some(machine)));
        }
    }

    /// A machine connects an interface to a network.
    fn network(&mut self, id: &str, interface: &str, network: &str) {
        if let Some(mut machine) = self.cluster.machines.get(id).cloned() {
            machine.disconnected_networks.remove(interface);
            let networks = machine.networks.get_or_insert_default();
            networks.insert(interface.to_owned(), vec![network.parse().unwrap()]);
            self.apply(RecordChange::Machine(machine_id(id), Some(machine)));
        }
    }

    /// An interface loses its carrier.
    fn disconnect(&mut self, id: &str, interface: &str) {
        let mut machine = self.cluster.machines[id].clone();
        let networks = machine.networks.as_mut().unwrap().remove_entry(interface);
        machine.disconnected_networks.extend(networks);
        self.apply(RecordChange::Machine(machine_id(id), Some(machine)));
    }

    /// Puts a machine into the cluster's network.
    fn join_network(&mut self, id: &str, problem: &str) {
        let mut machine = self.cluster.machines[id].clone();
        let state = machine.network.get_or_insert_default();
        state.address = "10.213.0.1".parse().ok();
        problem.clone_into(&mut state.problem);
        self.apply(RecordChange::Machine(machine_id(id), Some(machine)));
    }

    /// A machine has had no interface for an address for some seconds.
    fn unusable(&mut self, id: &str, ip: &str) {
        let mut machine = self.cluster.machines[id].clone();
        machine.unusable_addresses.insert(ip.parse().unwrap());
        self.apply(RecordChange::Machine(machine_id(id), Some(machine)));
    }

    /// A machine refuses a unit, because it has one of its own with this name.
    fn own_unit(&mut self, id: &str, name: &str) {
        if let Some(mut machine) = self.cluster.machines.get(id).cloned() {
            let origin = format!("/lib/systemd/system/{name}");
            machine.own_units.insert(unit(name), origin);
            self.apply(RecordChange::Machine(machine_id(id), Some(machine)));
        }
    }

    /// A machine announces that it leaves.
    fn leaving(&mut self, id: &str) {
        if let Some(mut machine) = self.cluster.machines.get(id).cloned() {
            machine.leaving = true;
            self.apply(RecordChange::Machine(machine_id(id), Some(machine)));
        }
    }

    fn metadata(&mut self, id: &str, pair: &str) {
        let (key, value) = pair.split_once('=').unwrap();
        self.apply(RecordChange::Metadata(
            machine_id(id),
            key.into(),
            Some(value.into()),
        ));
    }

    /// Submits a unit. Options go to `[X-Fleet]`; `Text=` only makes the unit file a different one.
    pub fn unit(&mut self, name: &str, state: &str, options: &[&str]) {
        let options = options.iter().map(|pair| option(pair)).collect();
        let file = UnitFile::from_options(options).unwrap();
        let hash = file.hash();
        let record = FileRecord {
            file: Arc::new(file),
            revision: self.cluster.revision,
        };
        let desired = state.parse().unwrap();
        self.apply(RecordChange::File(hash, Some(record)));
        self.apply(RecordChange::Unit(
            unit(name),
            Some(UnitRecord::new(hash, desired)),
        ));
    }

    fn set(&mut self, name: &str, state: &str) {
        let hash = self.cluster.units[name].hash;
        let desired = state.parse().unwrap();
        self.apply(RecordChange::Unit(
            unit(name),
            Some(UnitRecord::new(hash, desired)),
        ));
    }

    fn lose_file(&mut self, name: &str) {
        if let Some(hash) = self.cluster.units.get(name).map(|unit| unit.hash) {
            self.apply(RecordChange::File(hash, None));
        }
    }

    fn assigned(&mut self, machine: &str, name: &str, state: &str) {
        let known = self.cluster.units.get(name).map(|unit| unit.hash);
        let assignment = Assignment::new(known.unwrap_or(Hash::of("")), state.parse().unwrap());
        self.apply(RecordChange::Assignment(
            machine_id(machine),
            unit(name),
            Some(assignment),
        ));
    }
}

/// Reads `Section.Name=value`, or `Name=value` of a known option.
pub fn option(pair: &str) -> UnitOption {
    let (name, value) = pair.split_once('=').unwrap();
    let (section, name) = name.split_once('.').unwrap_or(("", name));
    let section = match name {
        _ if !section.is_empty() => section,
        "Text" | "OnFailure" | "Wants" | "Requires" | "PartOf" | "PropagatesStopTo"
        | "StopPropagatedFrom" => "Unit",
        name if name.starts_with("Condition") => "Unit",
        "Accept" => "Socket",
        "Type" | "User" | "ExecStart" | "ExecStartPre" => "Service",
        _ => "X-Fleet",
    };
    UnitOption {
        section: section.into(),
        name: name.into(),
        value: value.into(),
    }
}

/// Reads a valid unit name.
pub fn unit(name: &str) -> UnitName {
    UnitName::parse(name).unwrap()
}

/// Reads a valid machine ID.
pub fn machine_id(id: &str) -> MachineId {
    MachineId::parse(id).unwrap()
}
