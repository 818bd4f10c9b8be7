//! One fault at a time in a quiet cluster: who leads afterwards, and whose leases last.
//!
//! Each member has a client that renews a lease through it, as fleetd does.

use std::sync::Arc;
use std::time::Duration;

use testkit::Rng;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::cluster::Cluster;
use super::member::Process;
use super::recorder::{Recorder, Totals};
use super::{clients, membership};
use crate::node::disk::{GIVE_UP_AFTER, HANGS_AFTER};
use crate::proto::etcdserverpb::LeaseGrantRequest;
use crate::state::Reply;

const TTL: Duration = Duration::from_secs(6);
/// The longest allowed time between two renewals. A unit keeps its floating address for this long.
const MAX_GAP: Duration = Duration::from_secs(4);
/// Time for the members to notice a change and to act.
const REACTION: Duration = Duration::from_secs(2);
/// For how long a fault lasts.
const FAULT: Duration = Duration::from_secs(20);

type Checked = Result<(), String>;

/// Runs the simulation of a seed.
///
/// # Errors
/// The expectation that does not hold, and what led to that.
pub(super) async fn simulate(mut rng: Rng) -> Result<Totals, String> {
    let recorder = Arc::new(Recorder::new());
    let size = rng.pick(&[3, 4, 5]);
    let cluster = Cluster::start(Arc::clone(&recorder), rng.pick(&[3, 5]), rng.fork()).await;
    for number in 1..size {
        cluster.join(&format!("m{number}")).await;
    }
    if let Err(violation) = cause_faults(&cluster, &mut rng).await {
        recorder.violation(violation);
    }
    recorder.check()?;
    Ok(recorder.totals())
}

async fn cause_faults(cluster: &Cluster, rng: &mut Rng) -> Checked {
    let scene = Scene::new(cluster, rng).await?;
    scene.break_link(rng).await?;
    let scene = Scene::new(cluster, rng).await?;
    scene.hang_disk(&scene.leader).await?;
    let scene = Scene::new(cluster, rng).await?;
    scene.hang_disk(&scene.follower).await?;
    Scene::new(cluster, rng).await?.hang_all_disks().await?;
    Scene::new(cluster, rng).await?.cut_off_follower().await
}

/// A healthy cluster.
struct Scene<'a> {
    cluster: &'a Cluster,
    leader: Process,
    /// A voter or a standby.
    follower: Process,
    term: u64,
    holders: Vec<Holder>,
}

impl<'a> Scene<'a> {
    async fn new(cluster: &'a Cluster, rng: &mut Rng) -> Result<Self, String> {
        sleep(REACTION).await;
        let is_settled = membership::settled(cluster, FAULT).await;
        ensure(is_settled, "the votes are not where they belong")?;
        let mut holders = Vec::new();
        for process in cluster.running() {
            holders.push(Holder::start(process).await?);
        }
        sleep(rng.millis(0..=1_500)).await;
        let leader = leader(cluster)?;
        let mut followers = cluster.running();
        followers.retain(|process| process.id != leader.id);
        let term = leader.node.leadership.borrow().term;
        Ok(Self {
            cluster,
            follower: rng.choose(&followers).ok_or("there is no follower")?,
            leader,
            term,
            holders,
        })
    }

    /// Breaks the link between the leader and a follower, in one or both directions. There must be
    /// exactly one election, so soon that all leases are renewed in time.
    async fn break_link(&self, rng: &mut Rng) -> Checked {
        let (a, b) = (self.leader.id, self.follower.id);
        let (pairs, name) = ([(a, b), (b, a)], &self.follower.name);
        let lost = rng.pick(&[&pairs[..], &pairs[..1], &pairs[1..]]);
        self.event(format!("the link to {name} loses {lost:?}"));
        self.cluster.network.block(lost.iter().copied());
        sleep(FAULT).await;
        self.check_leases(None)?;
        self.check_elections(1)?;
        ensure(is_online(self.cluster, b)?, "the member is offline")?;
        self.cluster.network.unblock_all();
        Ok(())
    }

    /// Lets the disk of one member hang. The member must count as offline and must not lead. The
    /// others must accept writes, and only the member's own lease must end.
    async fn hang_disk(&self, target: &Process) -> Checked {
        self.event(format!("the disk of {} hangs", target.name));
        let began = Instant::now();
        target.disk.set_hanging(true);
        let mut others = self.cluster.running();
        others.retain(|process| process.id != target.id);
        write(&others[0]).await?;
        sleep_until(began + HANGS_AFTER + REACTION).await;
        ensure(leader(self.cluster)?.id != target.id, "the member leads")?;
        ensure(!is_online(self.cluster, target.id)?, "the member is online")?;
        self.check_leases(None)?;
        sleep_until(began + GIVE_UP_AFTER + TTL + REACTION).await;
        self.check_leases(Some(target))?;
        write(&others[0]).await?;
        target.disk.set_hanging(false);
        Ok(())
    }

    /// Lets all disks hang. There must be no election and no lease may end, because neither would
    /// help.
    async fn hang_all_disks(&self) -> Checked {
        self.event("all disks hang");
        let all = self.cluster.running();
        all.iter().for_each(|it| it.disk.set_hanging(true));
        ensure(write(&self.leader).await.is_err(), "a write needs no disk")?;
        sleep(FAULT).await;
        all.iter().for_each(|it| it.disk.set_hanging(false));
        sleep(REACTION).await;
        self.check_leases(None)?;
        self.check_elections(0)
    }

    /// Cuts a follower off until its lease ends. Then reconnects it to the other followers, and
    /// later to the leader. There must be no election: a new leader would renew the follower's
    /// lease.
    async fn cut_off_follower(&self) -> Checked {
        let (leader, id) = (self.leader.id, self.follower.id);
        self.event(format!("{} is cut off", self.follower.name));
        let (network, all) = (&self.cluster.network, self.cluster.running());
        network.block(all.iter().flat_map(|it| [(it.id, id), (id, it.id)]));
        sleep(TTL + Duration::from_millis(200)).await;
        self.check_leases(Some(&self.follower))?;
        network.unblock_all();
        network.block([(leader, id), (id, leader)]);
        sleep(TTL / 2).await;
        network.unblock_all();
        sleep(TTL).await;
        self.check_elections(0)
    }

    /// All leases were renewed in time, apart from that of `lost`, which has ended.
    fn check_leases(&self, lost: Option<&Process>) -> Checked {
        let leader = leader(self.cluster)?;
        for holder in &self.holders {
            let (name, gap) = (&holder.process.name, holder.longest_gap());
            let exists = leader.node.state().lease(holder.lease).is_some();
            if lost.is_some_and(|lost| lost.id == holder.process.id) {
                ensure(!exists, format!("the lease of {name} lasts"))?;
            } else {
                ensure(exists, format!("the lease of {name} has ended"))?;
                ensure(gap < MAX_GAP, format!("{name} had no renewal for {gap:?}"))?;
            }
        }
        Ok(())
    }

    fn check_elections(&self, expected: u64) -> Checked {
        let elections = leader(self.cluster)?.node.leadership.borrow().term - self.term;
        ensure(elections == expected, format!("{elections} elections"))
    }

    fn event(&self, event: impl AsRef<str>) {
        let (event, leader) = (event.as_ref(), &self.leader.name);
        let recorder = &self.cluster.recorder;
        recorder.event(format!("{event}, while {leader} leads"));
    }
}

/// Renews a lease through one member.
struct Holder {
    process: Process,
    lease: i64,
    /// The last renewal, and the longest time between two.
    renewals: watch::Receiver<(Instant, Duration)>,
    _task: AbortOnDropHandle<()>,
}

impl Holder {
    async fn start(process: Process) -> Result<Self, String> {
        let ttl = TTL.as_secs().cast_signed();
        let granted = process.node.grant(LeaseGrantRequest { id: 0, ttl }).await;
        let Ok(Reply::Grant(granted)) = granted else {
            return Err(format!("{} grants no lease", process.name));
        };
        let (sender, renewals) = watch::channel((Instant::now(), Duration::ZERO));
        let (node, lease) = (Arc::clone(&process.node), granted.id);
        let renew = async move {
            loop {
                sleep(TTL / 4).await;
                if node.lease_seconds(vec![lease], true).await == Ok(vec![ttl]) {
                    sender.send_modify(|(last, longest)| {
                        *longest = last.elapsed().max(*longest);
                        *last = Instant::now();
                    });
                }
            }
        };
        Ok(Self {
            process,
            lease,
            renewals,
            _task: AbortOnDropHandle::new(os::task::spawn(renew)),
        })
    }

    fn longest_gap(&self) -> Duration {
        let (last, longest) = *self.renewals.borrow();
        longest.max(last.elapsed())
    }
}

fn leader(cluster: &Cluster) -> Result<Process, String> {
    let mut running = cluster.running().into_iter();
    let leader = running.find(|process| process.node.leadership.borrow().leads);
    leader.ok_or_else(|| "there is no leader".to_owned())
}

fn is_online(cluster: &Cluster, id: u64) -> Result<bool, String> {
    let health = leader(cluster)?.node.health.borrow().clone();
    Ok(health.members.iter().any(|it| it.id == id && it.online))
}

async fn write(process: &Process) -> Checked {
    let written = clients::write_on(process, "key/last").await;
    written
        .map(drop)
        .map_err(|error| format!("{} accepts no writes: {error}", process.name))
}

fn ensure(holds: bool, violation: impl Into<String>) -> Checked {
    if holds { Ok(()) } else { Err(violation.into()) }
}
