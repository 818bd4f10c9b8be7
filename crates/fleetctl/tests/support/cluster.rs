//! A cluster in memory. `ExecStart=` determines how a unit behaves:
//!
//! | `ExecStart=`  | behavior |
//! |---|---|
//! | `/bin/true`   | active at once; with `Type=oneshot` inactive (dead) |
//! | `/bin/false`  | failed |
//! | `/bin/slow`   | active after [`SLOW_START`] |
//! | `/bin/queued` | active after [`SLOW_START`]; until then the start job is queued |
//! | `/bin/never`  | activating without end |
//! | `/bin/absent` | the agent reports a problem |
//! | `/bin/crash`  | active; it has crashed, and systemd has restarted it |

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use client::{unit_file, unit_options};
use fleet::v1;
use fleet::v2::{Cordon, MachineUnitState, PutResult, UnitStatus, UnitSummary};
use unitfile::UnitFile;

/// How long `/bin/slow` takes to start.
pub(crate) const SLOW_START: Duration = Duration::from_millis(3500);

#[derive(Default)]
pub(crate) struct SimulatedCluster {
    pub(crate) machines: BTreeMap<String, v1::Machine>,
    pub(crate) cordons: BTreeMap<String, Cordon>,
    units: BTreeMap<String, Unit>,
}

struct Unit {
    file: UnitFile,
    desired_state: String,
    machine_id: Option<String>,
    set: String,
    /// When the unit was created or got its desired state.
    changed: Instant,
}

impl Unit {
    fn option(&self, section: &str, name: &str) -> &str {
        let mut options = self.file.options().iter();
        let found = options.find(|option| option.section == section && option.name == name);
        found.map_or("", |option| &option.value)
    }

    fn command(&self) -> &str {
        self.option("Service", "ExecStart")
    }

    fn is_global(&self) -> bool {
        self.option("X-Fleet", "Global") == "true"
    }

    fn is_launched(&self) -> bool {
        self.desired_state == "launched"
    }

    /// Whether the unit is to be on exactly one machine.
    fn needs_machine(&self) -> bool {
        self.desired_state != "inactive" && !self.is_global()
    }

    fn can_run_on(&self, machine: &v1::Machine) -> bool {
        let required = self.option("X-Fleet", "MachineMetadata");
        let mut metadata = machine.metadata.iter();
        required.is_empty() || metadata.any(|(key, value)| format!("{key}={value}") == required)
    }

    fn is_starting(&self) -> bool {
        self.is_launched() && self.changed.elapsed() < SLOW_START
    }

    /// The active and sub states of systemd.
    fn systemd_state(&self) -> (&'static str, &'static str) {
        if !self.is_launched() {
            return ("inactive", "dead");
        }
        match self.command() {
            "/bin/false" => ("failed", "failed"),
            "/bin/never" => ("activating", "start-pre"),
            "/bin/slow" if self.is_starting() => ("activating", "start-pre"),
            "/bin/queued" if self.is_starting() => ("inactive", "dead"),
            "/bin/absent" => ("inactive", "dead"),
            _ if self.option("Service", "Type") == "oneshot" => ("inactive", "dead"),
            _ => ("active", "running"),
        }
    }

    fn state_on(&self, machine_id: &str) -> MachineUnitState {
        let (active, sub) = self.systemd_state();
        let problem = if self.is_launched() && self.command() == "/bin/absent" {
            "start job failed: executable not found"
        } else {
            ""
        };
        let crash = match (active, self.command()) {
            ("failed", _) => "crashed: no configuration",
            ("active", "/bin/crash") => "crashed: the port is in use",
            _ => "",
        };
        MachineUnitState {
            machine_id: machine_id.to_owned(),
            hash: self.file.hash().to_string(),
            load: "loaded".to_owned(),
            active: active.to_owned(),
            sub: sub.to_owned(),
            since: 0,
            current_state: self.desired_state.clone(),
            starting: self.command() == "/bin/queued" && self.is_starting(),
            problem: problem.to_owned(),
            crash: crash.to_owned(),
            ..MachineUnitState::default()
        }
    }

    fn current_state(&self) -> String {
        match &self.machine_id {
            _ if self.is_global() => String::new(),
            Some(_) => self.desired_state.clone(),
            None => "inactive".to_owned(),
        }
    }
}

impl SimulatedCluster {
    /// Handles a `PUT` of API v1.
    pub(crate) fn put(&mut self, request: &v1::Unit) -> PutResult {
        let result = |code: u16, message: &str| PutResult {
            name: request.name.clone(),
            code,
            message: message.to_owned(),
            rollout: String::new(),
        };
        let file = unit_file(request).expect("fleetctl sent an invalid unit file");
        let has_file = !request.options.is_empty();
        let code = match self.units.get_mut(&request.name) {
            None if !has_file => {
                return result(409, "unit does not exist and options field empty");
            }
            Some(unit) if !has_file || unit.file == file => {
                if request.desired_state.is_empty() {
                    return result(409, "must provide DesiredState to update existing unit");
                }
                unit.desired_state = request.desired_state.clone();
                unit.changed = Instant::now();
                204
            }
            _ => {
                let desired_state = match request.desired_state.as_str() {
                    "" => "inactive",
                    state => state,
                };
                let machine_id = Some(&request.machine_id);
                let previous = self.units.get(&request.name);
                let set = previous.map_or_else(String::new, |unit| unit.set.clone());
                let unit = Unit {
                    file,
                    desired_state: desired_state.to_owned(),
                    machine_id: machine_id
                        .filter(|id| self.machines.contains_key(*id))
                        .cloned(),
                    set,
                    changed: Instant::now(),
                };
                self.units.insert(request.name.clone(), unit);
                201
            }
        };
        self.schedule();
        result(code, "")
    }

    /// Adds a unit to a set, unless `set` is empty.
    pub(crate) fn add_to_set(&mut self, name: &str, set: &str) {
        if let Some(unit) = self.units.get_mut(name)
            && !set.is_empty()
        {
            set.clone_into(&mut unit.set);
        }
    }

    pub(crate) fn delete(&mut self, name: &str) -> bool {
        self.units.remove(name).is_some()
    }

    /// Cordons a machine. A drain moves all units at once.
    pub(crate) fn cordon(&mut self, machine_id: &str, cordon: Cordon) {
        let is_drain = cordon.drain.is_some();
        self.cordons.insert(machine_id.to_owned(), cordon);
        if is_drain {
            let blocked = self.drain_blocked(machine_id);
            for (name, unit) in &mut self.units {
                let is_on_machine = unit.machine_id.as_deref() == Some(machine_id);
                if is_on_machine && !blocked.contains_key(name) {
                    unit.machine_id = None;
                }
            }
        }
        self.schedule();
    }

    pub(crate) fn uncordon(&mut self, machine_id: &str) {
        self.cordons.remove(machine_id);
    }

    pub(crate) fn units_on(&self, machine_id: &str) -> Vec<String> {
        let on_machine = self
            .units
            .iter()
            .filter(|(_, unit)| unit.machine_id.as_deref() == Some(machine_id));
        on_machine.map(|(name, _)| name.clone()).collect()
    }

    /// The units of a machine that no other machine can run, with the reason.
    pub(crate) fn drain_blocked(&self, machine_id: &str) -> BTreeMap<String, String> {
        let can_move = |unit: &Unit| {
            self.machines.values().any(|other| {
                let is_cordoned = self.cordons.contains_key(&other.id);
                other.id != machine_id && !is_cordoned && unit.can_run_on(other)
            })
        };
        self.units_on(machine_id)
            .into_iter()
            .filter(|name| !can_move(&self.units[name]))
            .map(|name| (name, "no machine fits".to_owned()))
            .collect()
    }

    /// Places each unit without a machine on the eligible machine with the fewest units.
    fn schedule(&mut self) {
        let mut unit_counts: BTreeMap<&String, usize> =
            self.machines.keys().map(|id| (id, 0)).collect();
        for unit in self.units.values_mut() {
            if !unit.needs_machine() {
                unit.machine_id = None;
                continue;
            }
            if unit.machine_id.is_none() {
                unit.machine_id = self
                    .machines
                    .values()
                    .filter(|machine| unit.can_run_on(machine))
                    .map(|machine| &machine.id)
                    .filter(|id| !self.cordons.contains_key(*id))
                    .min_by_key(|id| unit_counts.get(id))
                    .cloned();
            }
            if let Some(id) = &unit.machine_id
                && let Some(count) = unit_counts.get_mut(id)
            {
                *count += 1;
            }
        }
    }

    pub(crate) fn unit(&self, name: &str) -> Option<v1::Unit> {
        let unit = self.units.get(name)?;
        Some(v1::Unit {
            name: name.to_owned(),
            desired_state: unit.desired_state.clone(),
            current_state: unit.current_state(),
            machine_id: unit.machine_id.clone().unwrap_or_default(),
            options: unit_options(&unit.file),
        })
    }

    pub(crate) fn units(&self) -> Vec<v1::Unit> {
        let units = self.units.keys().filter_map(|name| self.unit(name));
        units.collect()
    }

    pub(crate) fn summaries(&self) -> Vec<UnitSummary> {
        let summary = |(name, unit): (&String, &Unit)| UnitSummary {
            name: name.clone(),
            hash: unit.file.hash().to_string(),
            next_hash: String::new(),
            desired_state: unit.desired_state.clone(),
            machine_id: unit.machine_id.clone().unwrap_or_default(),
            global: unit.is_global(),
            failed: unit.machine_id.is_some() && unit.systemd_state().0 == "failed",
            down: unit.machine_id.is_some() && unit.systemd_state().0 == "failed",
            running: unit.machine_id.is_some() && unit.systemd_state().0 == "active",
            set: unit.set.clone(),
            addresses: unit
                .file
                .values("X-Fleet", "Address")
                .map(str::to_owned)
                .collect(),
        };
        self.units.iter().map(summary).collect()
    }

    pub(crate) fn states(&self) -> Vec<v1::UnitState> {
        let mut states = Vec::new();
        for name in self.units.keys() {
            for state in self.status(name).states {
                states.push(v1::UnitState {
                    name: name.to_owned(),
                    machine_id: state.machine_id,
                    hash: state.hash,
                    systemd_load_state: state.load,
                    systemd_active_state: state.active,
                    systemd_sub_state: state.sub,
                });
            }
        }
        states
    }

    pub(crate) fn statuses(&self) -> Vec<UnitStatus> {
        self.units.keys().map(|name| self.status(name)).collect()
    }

    pub(crate) fn status(&self, name: &str) -> UnitStatus {
        let Some(unit) = self.units.get(name) else {
            return UnitStatus {
                name: name.to_owned(),
                ..UnitStatus::default()
            };
        };
        let machine_ids: Vec<&String> = if unit.is_global() && unit.desired_state != "inactive" {
            let eligible = self.machines.values().filter(|one| unit.can_run_on(one));
            eligible.map(|machine| &machine.id).collect()
        } else {
            unit.machine_id.iter().collect()
        };
        let machine_id = unit.machine_id.clone().unwrap_or_default();
        let machine = self.machines.get(&machine_id);
        UnitStatus {
            job: false,
            name: name.to_owned(),
            exists: true,
            hash: unit.file.hash().to_string(),
            next_hash: String::new(),
            global: unit.is_global(),
            desired_state: unit.desired_state.clone(),
            current_state: unit.current_state(),
            primary_ip: machine.map_or_else(String::new, |machine| machine.primary_ip.clone()),
            machine_id,
            scheduled_machines: machine_ids.len(),
            states: machine_ids
                .into_iter()
                .map(|id| unit.state_on(id))
                .collect(),
            pending_reason: self.pending_reason(unit),
            skipped: false,
            addresses: Vec::new(),
        }
    }

    fn pending_reason(&self, unit: &Unit) -> String {
        if !unit.needs_machine() || unit.machine_id.is_some() {
            return String::new();
        }
        match self.machines.len() {
            0 => "there are no machines".to_owned(),
            count => {
                let metadata = unit.option("X-Fleet", "MachineMetadata");
                format!("no machine fits: {count} machines lack metadata {metadata}")
            }
        }
    }
}
