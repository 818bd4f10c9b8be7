//! Machines get new addresses, and a cluster is recovered whose majority returns afterwards.
//!
//! After each disaster, all machines are members of one cluster at their present addresses, without
//! an operator's help. That cluster has every write that it has acknowledged. Machines that return
//! while they reach the recovered member never continue the earlier cluster.

use std::sync::Arc;
use std::time::Duration;

use testkit::Rng;
use tokio::time::{Instant, sleep};

use super::recorder::Totals;
use super::site::{PATIENCE, Site};
use crate::proto::etcdserverpb::{PutRequest, RangeRequest};
use crate::proto::storepb::command::Op;
use crate::{Role, Store};

/// The number of disasters for each seed.
const DISASTERS: usize = 4;
/// Maximum time from the end of a disaster until the cluster is whole.
const HEALING: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

struct Simulation {
    site: Arc<Site>,
    rng: Rng,
    /// The keys 0 to this number, exclusive, were written and acknowledged.
    written: usize,
}

/// Runs the simulation of a seed.
///
/// # Errors
/// The invariant that does not hold, and what led to that.
pub(super) async fn simulate(mut rng: Rng) -> Result<Totals, String> {
    let site = Site::new(rng.pick(&[3, 3, 4, 5]));
    let mut simulation = Simulation {
        site: Arc::clone(&site),
        rng,
        written: 0,
    };
    if let Err(violation) = simulation.run().await {
        site.recorder.violation(violation);
    }
    let checked = site.recorder.check();
    for index in site.indices() {
        site.power_off(index).await;
    }
    checked.map(|()| Totals {
        successful: simulation.written,
        unknown: 0,
    })
}

impl Simulation {
    async fn run(&mut self) -> Result<(), String> {
        self.site.init(0).await;
        self.heal().await?;
        for _ in 0..DISASTERS {
            let mut machines: Vec<usize> = self.site.indices().collect();
            self.rng.shuffle(&mut machines);
            let (first, others) = (machines[0], &machines[1..]);
            match self.rng.below(4) {
                0 => self.move_machines(&machines).await,
                1 => self.recover_after_power_loss(first, others).await?,
                2 => self.recover_twice(first, others[0]).await?,
                _ => self.recover_in_isolation(first, others).await?,
            }
            if self.rng.percent(50) {
                // the healing is interrupted
                sleep(self.rng.millis(0..=6_000)).await;
                self.site.power_off(self.rng.pick(&machines)).await;
                sleep(self.rng.millis(0..=15_000)).await;
            }
            self.heal().await?;
        }
        let stale = self.rng.below(self.site.indices().len());
        self.recover_stale_machine(stale).await
    }

    /// A machine is recovered that was off while all others were installed again. They keep their
    /// cluster. This comes last, because only an operator brings the machine back.
    async fn recover_stale_machine(&mut self, stale: usize) -> Result<(), String> {
        let others = Vec::from_iter(self.site.indices().filter(|index| *index != stale));
        if others.len() < 3 {
            return Ok(());
        }
        self.site.power_off(stale).await;
        self.site.machine(stale).is_stale = true;
        for &index in &others {
            // the votes move to the machines that are online
            sleep(HEALING / 4).await;
            self.site.power_off(index).await;
            let host = if others[0] == index {
                others[1]
            } else {
                others[0]
            };
            eventually(async || {
                let store = self.store(host).ok_or(format!("m{host} has no store"))?;
                let removed = store.remove_member(&format!("m{index}")).await;
                removed.map_err(|error| error.to_string())
            })
            .await?;
            crate::set_aside(&self.site.directory(index)).map_err(|error| error.to_string())?;
            self.site.power_on(index);
            self.write(index).await?;
        }
        sleep(HEALING / 4).await;
        self.recover(stale, false).await?;
        for must_boot in [false, true] {
            for &index in others.iter().filter(|_| must_boot) {
                self.site.power_off(index).await;
            }
            others.iter().for_each(|index| self.site.power_on(*index));
            sleep(HEALING / 4).await;
            for &index in &others {
                self.write(index).await?;
            }
        }
        Ok(())
    }

    /// Some or all machines get new addresses, while they run or are off.
    async fn move_machines(&mut self, machines: &[usize]) {
        let moved = &machines[self.rng.below(machines.len())..];
        for &index in moved {
            if self.rng.percent(50) {
                self.site.power_off(index).await;
            }
        }
        self.change_addresses(moved, PATIENCE * 2);
    }

    /// Gives each of the machines a free address. As with DHCP, that may be the previous address of
    /// another machine.
    fn change_addresses(&mut self, machines: &[usize], max_search_time: Duration) {
        let site = &self.site;
        for &index in machines {
            let is_free = |address: &String| {
                site.indices()
                    .all(|it| site.machine(it).address != *address)
            };
            let pool = (0..7).map(|number| format!("10.0.0.{number}"));
            let address = self.rng.pick(&pool.filter(is_free).collect::<Vec<_>>());
            site.recorder.event(format!("m{index} moves to {address}"));
            let search_time = self.rng.millis(0..=max_search_time.as_millis() as u64);
            site.machine(index).set_address(address, search_time);
        }
    }

    async fn recover_after_power_loss(
        &mut self,
        survivor: usize,
        lost: &[usize],
    ) -> Result<(), String> {
        for &index in lost {
            self.site.power_off(index).await;
        }
        self.recover(survivor, false).await?;
        self.write(survivor).await?;
        if self.rng.percent(50) {
            self.change_addresses(&[lost, &[survivor]].concat(), PATIENCE / 2);
        }
        let cluster_id = |store: Store| store.node().member.identity.cluster_id;
        let recovered = self.store(survivor).map(cluster_id);
        for &index in lost {
            self.site.power_on(index);
            let longest = self.rng.pick(&[100, 6_000]);
            let next_boot = Instant::now() + self.rng.millis(0..=longest);
            while Instant::now() < next_boot {
                sleep(POLL_INTERVAL).await;
                let stores = lost.iter().filter_map(|index| self.store(*index));
                let mut leaders = stores.filter(|store| store.node().leadership.borrow().leads);
                if leaders.any(|store| Some(cluster_id(store)) != recovered) {
                    return Err("the earlier cluster has elected a leader".to_owned());
                }
            }
        }
        Ok(())
    }

    /// Recovers a machine while it is cut off. The majority continues the earlier cluster, and must
    /// give it up when the network is whole again.
    async fn recover_in_isolation(
        &mut self,
        survivor: usize,
        others: &[usize],
    ) -> Result<(), String> {
        self.recover(survivor, true).await?;
        self.write(survivor).await?;
        if self.rng.percent(30) {
            self.move_machines(others).await;
        }
        sleep(self.rng.millis(0..=30_000)).await;
        self.site.recorder.event("the network is whole");
        self.site.machine(survivor).set_isolated(false);
        Ok(())
    }

    /// Two operators recover the same cluster. Either of their clusters may remain.
    async fn recover_twice(&mut self, first: usize, second: usize) -> Result<(), String> {
        self.recover(first, true).await?;
        self.recover(second, false).await?;
        sleep(self.rng.millis(0..=20_000)).await;
        self.site.machine(first).set_isolated(false);
        Ok(())
    }

    /// Switches a machine off, recovers its store as a new cluster, and boots it. With
    /// `is_isolated`, it then reaches no other machine.
    async fn recover(&mut self, index: usize, is_isolated: bool) -> Result<(), String> {
        let site = &self.site;
        site.power_off(index).await;
        site.recorder.event(format!("m{index} is recovered"));
        crate::recover(&site.directory(index))
            .await
            .map_err(|error| error.to_string())?;
        site.machine(index).set_isolated(is_isolated);
        site.power_on(index);
        Ok(())
    }

    /// Switches all machines on, and checks that they become one cluster that works.
    async fn heal(&mut self) -> Result<(), String> {
        let machines = self.site.indices();
        machines.clone().for_each(|index| self.site.power_on(index));
        self.wait_until_whole().await?;
        for index in machines.clone() {
            self.site.machine(index).publish_address();
        }
        for index in machines {
            self.write(index).await?;
        }
        self.wait_until_whole().await
    }

    async fn wait_until_whole(&self) -> Result<(), String> {
        eventually(async || self.site.indices().try_for_each(|index| self.check(index))).await
    }

    /// Checks that a member knows all others, and has all writes.
    fn check(&self, index: usize) -> Result<(), String> {
        let store = self.store(index).ok_or(format!("m{index} has no store"))?;
        let status = store.cluster_status();
        let online = status.members.iter().filter(|it| it.online == Some(true));
        let voters = online.clone().filter(|it| it.role == Role::Voter);
        let addresses = self
            .site
            .indices()
            .map(|it| self.site.machine(it).address.clone());
        if voters.count() != 3 || !online.map(|it| it.address.clone()).eq(addresses) {
            return Err(format!("m{index} sees {status:?}"));
        }
        let request = RangeRequest {
            key: "key/".into(),
            range_end: "key0".into(),
            ..Default::default()
        };
        let found = store.node().state().range(&request).unwrap_or_default();
        match found.kvs.len() {
            count if count == self.written => Ok(()),
            count => Err(format!("m{index} has {count} of {} keys", self.written)),
        }
    }

    async fn write(&mut self, index: usize) -> Result<(), String> {
        let put = Op::Put(PutRequest {
            key: format!("key/{}", self.written).into(),
            ..Default::default()
        });
        self.written += 1;
        eventually(async || {
            let store = self.store(index).ok_or(format!("m{index} has no store"))?;
            store
                .node()
                .propose(put.clone())
                .await
                .map(drop)
                .map_err(|error| format!("m{index} accepts no writes: {error:?}"))
        })
        .await
    }

    fn store(&self, index: usize) -> Option<Store> {
        self.site.machine(index).store.clone()
    }
}

/// Repeats an attempt until it succeeds, for up to [`HEALING`].
async fn eventually(attempt: impl AsyncFn() -> Result<(), String>) -> Result<(), String> {
    let deadline = Instant::now() + HEALING;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            outcome => return outcome,
        }
    }
}
