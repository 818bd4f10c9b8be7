//! The simulated cluster, and the loop that injects faults, sends requests and checks invariants.

#[cfg(test)]
mod clock_tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result};
use etcd_client::Client;
use model::fence::MAX_CLOCK_DRIFT;
use model::{Cluster, MachineId};
use records::{Mirror, Registry};
use store::MemoryLog;
use tempfile::TempDir;
use testkit::Rng;
use tokio::time::{Instant, sleep};

use crate::addresses::Addresses;
use crate::fault::Fault;
use crate::invariants::{
    AcknowledgedWrites, QUIET_PERIOD, RetainedUnits, RisingTokens, UndisturbedUnits, find_remains,
    overlapping_invocations,
};
use crate::machine::{KEY_PREFIX, REQUEST_TIMEOUT, SimMachine};
use crate::network::Link;
use crate::observer::Observer;
use crate::rollouts::{self, Releases};
use crate::stats::Stats;
use crate::stimulus::Stimulus;
use crate::store_server::StoreServer;
use crate::trace::Trace;
use crate::units::{self, Catalog};
use crate::workload::{self, Request, Response};

/// How long faults are injected before the cluster may converge.
const FAULT_PERIOD: Duration = Duration::from_secs(600);
const MAX_ACTIVE_FAULTS: usize = 3;

/// What a cluster consists of.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    pub(crate) machines: u64,
    /// `agent_ttl=` of all machines.
    pub(crate) ttl: Duration,
    pub(crate) catalog: Catalog,
}

impl Layout {
    /// Chooses two to five machines, and about a third of the kinds of units.
    pub(crate) fn random(rng: &mut Rng) -> Layout {
        Layout {
            ttl: Duration::from_secs(rng.range(5..=30)),
            machines: rng.range(2..=5),
            catalog: Catalog::choose(rng, 7),
        }
    }
}

/// A simulated cluster.
pub(crate) struct SimCluster {
    pub(crate) rng: Rng,
    pub(crate) trace: Trace,
    pub(crate) stats: Stats,
    pub(crate) machines: BTreeMap<MachineId, SimMachine>,
    pub(crate) store: StoreServer,
    /// A client of the store that no fault affects.
    pub(crate) client: Client,
    pub(crate) observer: Observer,
    /// `agent_ttl=` of all machines.
    pub(crate) ttl: Duration,
    pub(crate) catalog: Catalog,
    pub(crate) addresses: Addresses,
    /// An earlier state of the store.
    pub(crate) backup: Option<MemoryLog>,
    pub(crate) undisturbed: UndisturbedUnits,
    pub(crate) retained: RetainedUnits,
    pub(crate) tokens: RisingTokens,
    acknowledged: AcknowledgedWrites,
    releases: Releases,
    mirror: Mirror,
    /// The active faults, with the time at which each ends.
    active_faults: Vec<(Instant, Fault)>,
    disks: TempDir,
}

impl SimCluster {
    /// Boots a cluster whose machines run fleetd.
    pub(crate) async fn new(rng: Rng, trace: Trace, layout: Layout) -> Result<SimCluster> {
        let disks = create_disks().context("creating the machines' disks")?;
        let releases = Releases::new(&rng);
        let store = StoreServer::start().await?;
        let client = Client::from_channel(store.reliable_channel(), None).await?;
        let registry =
            Registry::from_channel(store.reliable_channel(), KEY_PREFIX, REQUEST_TIMEOUT).await?;
        let (ttl, machine_count) = (layout.ttl, layout.machines);
        trace.log(format_args!("{machine_count} machines, agent_ttl={ttl:?}"));
        let observer = Observer::start(client.clone(), trace.clone()).await?;
        let mut cluster = SimCluster {
            mirror: registry.mirror().await,
            catalog: layout.catalog,
            addresses: Addresses::new(trace.clone()),
            rng,
            trace,
            stats: Stats::default(),
            machines: BTreeMap::new(),
            store,
            client,
            observer,
            ttl,
            backup: None,
            undisturbed: UndisturbedUnits::default(),
            retained: RetainedUnits::default(),
            tokens: RisingTokens::default(),
            acknowledged: AcknowledgedWrites::default(),
            releases,
            active_faults: Vec::new(),
            disks,
        };
        for number in 1..=machine_count {
            cluster.add_machine(&format!("m{number}")).await?;
        }
        Ok(cluster)
    }

    /// Runs the simulation for at least `duration`, or until an invariant is violated.
    pub(crate) async fn run(&mut self, duration: Duration) -> Result<()> {
        let end = Instant::now() + duration;
        self.wait_until_converged().await;
        while Instant::now() < end && self.trace.violation().is_none() {
            self.run_fault_period().await?;
            self.end_all_faults().await?;
            self.wait_until_converged().await;
            if self.trace.violation().is_none() {
                self.check_second_plan().await;
            }
            if self.trace.violation().is_none() && self.rng.percent(50) {
                self.lose_most_machines().await?;
            }
            if self.trace.violation().is_none() && self.rng.percent(33) {
                self.clone_a_machine().await?;
            }
        }
        match self.trace.violation() {
            None => self.lose_records().await,
            Some(_) => Ok(()),
        }
    }

    /// The cluster's records, read over a connection that no fault affects.
    pub(crate) fn records(&self) -> &Cluster {
        self.mirror.cluster()
    }

    /// Creates a link to the store.
    pub(crate) fn new_link(&mut self) -> Link {
        Link::new(self.store.clone(), self.rng.fork())
    }

    async fn add_machine(&mut self, name: &str) -> Result<()> {
        let id = MachineId::parse(name)?;
        let link = self.new_link();
        let clock_scale = self.random_clock_scale();
        let (disks, addresses) = (self.disks.path(), self.addresses.clone());
        let mut machine =
            SimMachine::boot(id.clone(), link, self.ttl, clock_scale, disks, addresses);
        let has_data = self.machines.is_empty() || self.rng.percent(50);
        machine.disk.set_state_file(units::DATA_FILE, has_data)?;
        if self.rng.percent(50) {
            machine.metadata.insert("disk".to_owned(), "ssd".to_owned());
        }
        machine.start_fleetd().await;
        self.machines.insert(id, machine);
        Ok(())
    }

    /// The length of a second by a clock that drifts by at most [`MAX_CLOCK_DRIFT`] percent.
    fn random_clock_scale(&mut self) -> f64 {
        let drift = self.rng.range(0..=200) as f64 / 100.0 - 1.0;
        1.0 + drift * f64::from(MAX_CLOCK_DRIFT) / 100.0
    }

    async fn run_fault_period(&mut self) -> Result<()> {
        let end = Instant::now() + FAULT_PERIOD;
        while Instant::now() < end && self.trace.violation().is_none() {
            self.end_expired_faults().await?;
            match self.rng.range(0..=10) {
                0..=4 => {
                    let request = workload::random_request(&mut self.rng, &self.catalog);
                    self.send(&request).await;
                }
                5..=7 => self.inject_random_fault().await?,
                8 => self.move_random_unit().await,
                _ => {
                    if let Some(stimulus) = Stimulus::random(&mut self.rng, &self.catalog) {
                        self.stimulate(&stimulus)?;
                    }
                }
            }
            let apis: Vec<_> = self.machines.values().filter_map(SimMachine::api).collect();
            self.releases.maybe_request(&apis, &self.trace).await;
            let pause = self.random_pause();
            sleep(pause).await;
            self.check_invariants().await;
            self.maybe_back_up();
        }
        Ok(())
    }

    fn random_pause(&mut self) -> Duration {
        match self.rng.range(0..=3) {
            0 => self.rng.millis(0..=50),
            1 | 2 => self.rng.millis(0..=2_000),
            _ => self.rng.millis(0..=20_000),
        }
    }

    /// Lets something happen to a unit on every machine that has it.
    pub(crate) fn stimulate(&mut self, stimulus: &Stimulus) -> Result<()> {
        self.trace.log(format_args!("{stimulus:?}"));
        if let Stimulus::Crash(unit) = stimulus {
            self.undisturbed.forget_unit(unit);
        }
        self.machines.values().try_for_each(|it| stimulus.apply(it))
    }

    /// Sends a request to a random machine whose API answers.
    pub(crate) async fn send(&mut self, request: &Request) {
        let apis: Vec<(&MachineId, &Registry)> = self
            .machines
            .values()
            .filter_map(|machine| Some((&machine.id, machine.api()?)))
            .collect();
        let Some((machine, registry)) = self.rng.choose(&apis) else {
            return;
        };
        let (response, written_value) = request.send(registry).await;
        if let Some(value) = written_value {
            self.acknowledged.record(&request.unit, value, response);
        }
        match response {
            Response::Success => self.stats.successful_requests += 1,
            Response::Refused | Response::Failed => self.stats.failed_requests += 1,
        }
        self.trace.log(format_args!(
            "{:?} {} through {machine}: {response:?}",
            request.action, request.unit
        ));
    }

    /// Asks for the move of a unit, as `fleetctl move` does.
    async fn move_random_unit(&mut self) {
        let mut placed = self.catalog.names().to_vec();
        placed
            .retain(|it| units::is_movable(it.as_str()) && self.records().targets.contains_key(it));
        let machines = Vec::from_iter(self.machines.keys());
        let (unit, machine) = (self.rng.choose(&placed), self.rng.pick(&machines));
        if let Some((unit, api)) = unit.zip(self.machines.values().find_map(SimMachine::api)) {
            let is_accepted = api
                .request_move(&unit, &machine.clone().into(), "")
                .await
                .is_ok();
            self.trace
                .log(format_args!("move {unit} to {machine}: {is_accepted}"));
        }
    }

    async fn inject_random_fault(&mut self) -> Result<()> {
        if self.active_faults.len() >= MAX_ACTIVE_FAULTS {
            return Ok(());
        }
        let machines: Vec<MachineId> = self.machines.keys().cloned().collect();
        let leader = self.mirror.cluster().leader.clone();
        let Some(fault) = Fault::random(&mut self.rng, &machines, leader.as_ref()) else {
            return Ok(());
        };
        let until = Instant::now() + Fault::random_duration(&mut self.rng);
        self.stats.count_fault(&fault.kind.name());
        self.inject(fault, until).await
    }

    /// Begins a fault that ends at `until`.
    pub(crate) async fn inject(&mut self, fault: Fault, until: Instant) -> Result<()> {
        self.trace.log(format_args!("FAULT {fault}"));
        self.active_faults.push((until, fault.clone()));
        fault.begin(self).await
    }

    /// Ends the faults whose time is over.
    pub(crate) async fn end_expired_faults(&mut self) -> Result<()> {
        let now = Instant::now();
        self.note_disturbed_machines();
        let (expired, active) = self
            .active_faults
            .drain(..)
            .partition(|(until, _)| *until <= now);
        self.active_faults = active;
        self.end_faults(expired).await
    }

    /// Ends all active faults.
    pub(crate) async fn end_all_faults(&mut self) -> Result<()> {
        self.note_disturbed_machines();
        let faults = std::mem::take(&mut self.active_faults);
        self.end_faults(faults).await
    }

    async fn end_faults(&mut self, faults: Vec<(Instant, Fault)>) -> Result<()> {
        for (_, fault) in faults {
            self.trace.log(format_args!("END {fault}"));
            fault.end(self).await?;
        }
        Ok(())
    }

    /// Checks all invariants.
    pub(crate) async fn check_invariants(&mut self) {
        for machine in self.machines.values_mut() {
            machine.restart_fleetd_if_down().await;
        }
        self.catch_up().await;
        let mut violations = vec![overlapping_invocations(&mut self.machines, &self.observer)];
        violations.push(self.tokens.check(&self.machines));
        self.note_disturbed_machines();
        // if the store was killed, its last writes may not have been observed yet
        if self.store.is_running() {
            let records = self.mirror.cluster();
            violations.push(self.acknowledged.check(records));
            violations.push(self.retained.check(records));
            violations.push(rollouts::find_excess(records));
            for (id, machine) in &self.machines {
                let removed = self.observer.take_confirmed_removals(id);
                // a copy that has taken the machine's place confirms only for its own disk
                let registered = records.machines.get(id);
                if registered.is_none_or(|it| it.boot_id == machine.registration().boot_id) {
                    violations.push(find_remains(machine, &removed));
                }
            }
            let quiet_machines = self.quiet_machines();
            violations.push(self.undisturbed.check(
                &self.machines,
                &self.observer,
                &quiet_machines,
            ));
        }
        for violation in violations.into_iter().flatten() {
            self.trace.record_violation(violation);
        }
        self.stats.invocation_checks += self.undisturbed.len() as u64;
    }

    /// Updates when each machine was last disturbed by an active fault.
    fn note_disturbed_machines(&mut self) {
        let now = Instant::now();
        for machine in self.machines.values_mut() {
            let is_disturbed = |(_, fault): &(Instant, Fault)| fault.disturbs(&machine.id);
            if self.active_faults.iter().any(is_disturbed) {
                machine.last_disturbed = now;
            }
        }
    }

    /// The machines that no fault has disturbed for [`QUIET_PERIOD`].
    fn quiet_machines(&self) -> BTreeSet<MachineId> {
        let now = Instant::now();
        self.machines
            .values()
            .filter(|machine| machine.last_disturbed + QUIET_PERIOD < now)
            .map(|machine| machine.id.clone())
            .collect()
    }

    /// Waits until a record changes, for `limit` at most.
    pub(crate) async fn wait_for_write(&mut self, limit: Duration) {
        let _ = tokio::time::timeout(limit, self.mirror.changed()).await;
    }

    /// Waits until the observer and the mirror have seen all writes. Returns the latest revision.
    ///
    /// Simulated time advances only when no task can run, so the observer has seen everything after
    /// the shortest sleep.
    pub(crate) async fn catch_up(&mut self) -> i64 {
        sleep(Duration::from_millis(1)).await;
        let revision = self.observer.revision();
        while self.mirror.cluster().revision < revision && self.store.is_running() {
            self.mirror.changed().await;
        }
        revision
    }
}

/// The beginning of the name of the directory with the machines' disks. The rest is random.
pub(crate) const DISKS_PREFIX: &str = "flotilla-sim-";

/// Creates the directory for the machines' disks, in memory if possible.
pub(crate) fn create_disks() -> std::io::Result<TempDir> {
    let mut builder = tempfile::Builder::new();
    builder.prefix(DISKS_PREFIX);
    builder
        .tempdir_in("/dev/shm")
        .or_else(|_| builder.tempdir())
}
