//! Reads the records of the front and the domains of the units, and confirms that they are current.
//!
//! A *confirmation* is a successful ping of the store while the watches are connected. Without
//! confirmations, the routes of this machine expire.
//!
//! The leader reads all units, and writes their domains and instances as a *table*. The table's
//! *seal* is a record that shows that it is current. The [`Source`] of any other machine is that
//! table while it is sealed, and otherwise all records.

use std::sync::Arc;
use std::time::Duration;

use front_plan::table::Table;
use front_plan::{Front, Key, PREFIX, Records};
use members::Vault;
use model::{Cluster, MachineId};
use os::pace::Pace;
use os::time::boot_time;
use records::{LeaderWatch, Registry};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::source::{Source, write_tables};
use crate::{PATIENCE, View};

/// The time between two confirmations. Those of the leader also renew the seal of its table.
const PING_INTERVAL: Duration = Duration::from_secs(2);
const LEADER_INTERVAL: Duration = Duration::from_secs(1);
/// How long a machine waits for the table of the next leader, before it reads all records.
const GRACE: Duration = Duration::from_secs(2);
/// Each view makes the machine write all its routes and compare all its sites. Changes are therefore
/// collected between two views.
const PACE: Pace = Pace {
    factor: 20,
    shortest: Duration::from_millis(50),
    longest: Duration::from_millis(500),
};

/// When the view was last known to be current, since the boot.
pub(crate) type Confirmed = Option<Duration>;

/// Keeps one machine's view of the front up to date.
pub struct Follower {
    machine: MachineId,
    registry: Registry,
    vault: Vault,
    started: Instant,
    /// The latest view.
    pub view: watch::Sender<View>,
    /// When the view was last known to be current, since the boot.
    pub confirmed: watch::Sender<Confirmed>,
}

impl Follower {
    /// Creates a follower with an empty view.
    pub fn new(machine: MachineId, registry: Registry, vault: Vault) -> Self {
        Follower {
            machine,
            registry,
            vault,
            started: Instant::now(),
            view: watch::Sender::default(),
            confirmed: watch::Sender::default(),
        }
    }

    /// Follows the records, and never returns. After an outage it reads everything again, because a
    /// watch does not tell when it has caught up.
    #[boxed::future]
    pub async fn run(&self) {
        self.wait_for_settings().await;
        loop {
            let mut leader = LeaderWatch::new(&self.registry);
            let is_own = |id: Option<MachineId>| id.as_ref() == Some(&self.machine);
            let leads = is_own(leader.changed().await);
            // unless this machine leads, leave out the reports of other machines, which change
            // often
            let own = [
                Key::Settings,
                Key::Account,
                Key::Site(""),
                Key::Orders(""),
                Key::Report(self.machine.as_str()),
            ]
            .map(Key::name);
            let own = own.each_ref().map(String::as_str);
            let prefixes: &[&str] = if leads { &[PREFIX] } else { &own };
            let (records, tables) = (watch::Sender::default(), watch::Sender::default());
            tokio::select! {
                Err(error) = self.vault.follow(prefixes, Records::enter, &records) => {
                    tracing::warn!(%error, "cannot read the records of the front");
                    sleep(PING_INTERVAL).await;
                }
                () = write_tables(&self.registry, &self.machine, tables.subscribe()), if leads => {}
                () = self.follow_until_outage(leads, records.subscribe(), &tables) => {}
                // this machine has gained or lost the leadership
                () = async { while is_own(leader.changed().await) == leads {} } => {}
            }
            // clear `leads` until the next round has published a view
            self.view
                .send_if_modified(|view| std::mem::take(&mut view.leads));
        }
    }

    /// Waits until the front has been enabled for the first time. Until then, the front costs only
    /// this watch.
    async fn wait_for_settings(&self) {
        let Vault(records) = &self.vault;
        let mut settings = records.watch_vault(&Key::Settings.name());
        while matches!(settings.next().await, (entries, _) if entries.is_empty()) {}
    }

    /// Publishes a view after each change, until the records are out of reach or the source must be
    /// chosen again. The domains are read only while the front is enabled.
    async fn follow_until_outage(
        &self,
        leads: bool,
        mut records: watch::Receiver<Records>,
        tables: &watch::Sender<Table>,
    ) {
        let publish = |front| {
            self.view.send_replace(View {
                front: Arc::new(front),
                leads,
            });
        };
        // wait for the first read of the records
        if records.changed().await.is_err() {
            return;
        }
        while !records.borrow().is_enabled() {
            publish(Front::new(records.borrow().clone(), &Cluster::default()));
            tables.send_replace(Table::default());
            if records.changed().await.is_err() {
                return;
            }
        }
        let (mut source, interval) = if leads {
            (Source::of_leader(&self.registry).await, LEADER_INTERVAL)
        } else {
            // shorten the wait just after a restart of fleetd, when the routes are about to expire
            let grace = GRACE.min(self.started.elapsed());
            (
                Source::of_other(&self.registry, &self.machine, grace).await,
                PING_INTERVAL,
            )
        };
        let mut confirmed_at = boot_time();
        let mut next_ping = Instant::now();
        // whether the source, and whether the records of the front have changed
        let (mut is_changed, mut has_new_records) = (true, true);
        while records.borrow().is_enabled() && !source.is_obsolete() {
            let started = Instant::now();
            has_new_records |= records.has_changed().unwrap_or_default();
            if is_changed || has_new_records {
                let own = records.borrow_and_update();
                if source.update(&own) | std::mem::take(&mut has_new_records) {
                    publish(source.front(own.clone()));
                }
                let table = source.table_to_write();
                if !table.is_same(&tables.borrow()) {
                    tables.send_replace(table);
                }
            }
            let pause = PACE.pause_after(started.elapsed());
            let needs_pings = leads || self.needs_confirmations();
            if needs_pings && next_ping <= started {
                let (asked, next) = (boot_time(), Instant::now() + until_multiple_of(interval));
                // give up when the last confirmation is older than `PATIENCE`
                let Some(time_left) = (confirmed_at + PATIENCE).checked_sub(asked) else {
                    return;
                };
                let Ok(answer) = timeout(time_left, self.registry.ping()).await else {
                    return;
                };
                if answer.is_ok() && source.is_connected() {
                    (confirmed_at, next_ping) = (asked, next);
                    self.confirmed.send_replace(Some(asked));
                    // send the same table again, which renews its seal
                    tables.send_modify(|_| {});
                }
            }
            is_changed = collect_changes(&mut source, pause).await;
            if !is_changed {
                tokio::select! {
                    biased;
                    () = source.changed() => is_changed = true,
                    _ = records.changed() => has_new_records = true,
                    () = sleep_until(next_ping), if needs_pings => {}
                }
            }
        }
    }

    /// Whether this machine must confirm that its view is current. A machine outside of the front
    /// has no routes, and needs that only to withdraw its report.
    fn needs_confirmations(&self) -> bool {
        let front = &self.view.borrow().front;
        !front.others.contains(&self.machine)
            || front.records.reports.contains_key(self.machine.as_str())
    }
}

/// Receives changes for the whole `pause`, and returns whether there were any.
async fn collect_changes(source: &mut Source, pause: Duration) -> bool {
    let end = Instant::now() + pause;
    let mut is_changed = false;
    while Instant::now() < end && timeout_at(end, source.changed()).await.is_ok() {
        is_changed = true;
    }
    is_changed
}

/// Returns the time until the clock reaches the next multiple of `interval`. All machines ask at
/// the same moments, so that one round among the store's voters answers many of them.
fn until_multiple_of(interval: Duration) -> Duration {
    let past = os::time::unix_time().as_secs_f64() % interval.as_secs_f64();
    interval.saturating_sub(Duration::from_secs_f64(past))
}
