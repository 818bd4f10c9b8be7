//! What the lease service does with volumes while fleetd is down: it sends snapshots to the replicas,
//! and looks for successors. It reads the machine's notes, and changes none.
//!
//! The *ledger* has the machine's notes. A volume's *custody* in the ledger says which generation
//! the machine holds or claims.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use axum::body::Body;
use futures_util::StreamExt;
use model::MachineId;
use model::volume::{State, VolumeName, VolumeRecords};
use parking_lot::Mutex;
use volume_plan::Pass;

use crate::Session;
use crate::ledger::Ledger;
use crate::machine::LEDGER;
use crate::protocol::Reading;
use crate::task::{Report, Task};

/// Returns the volumes that this machine holds by its notes, and that another one has taken over.
///
/// # Errors
/// The notes cannot be read.
pub fn superseded(records: &VolumeRecords, machine: &MachineId) -> Result<Vec<VolumeName>> {
    let ledger = Ledger::new(LEDGER.into());
    ledger.load()?;
    let all = records.all.iter();
    let taken =
        all.filter(|(name, record)| ledger.get(name).custody.is_superseded(record, machine));
    Ok(taken.map(|(name, _)| name.clone()).collect())
}

/// Serves the sessions of replicas in place of fleetd.
#[derive(Debug, Default)]
pub struct SnapshotSender {
    /// Each session has a reference to the entry of its volume.
    sessions: Mutex<BTreeMap<VolumeName, Arc<()>>>,
}

impl SnapshotSender {
    /// Whether a replica is receiving the snapshots of a volume.
    pub fn is_sending(&self, name: &VolumeName) -> bool {
        let sessions = self.sessions.lock();
        sessions
            .get(name)
            .is_some_and(|entry| Arc::strong_count(entry) > 1)
    }

    /// Takes a snapshot with all writes so far, which the sessions then send.
    ///
    /// # Errors
    /// The machine does not hold the volume, or btrfs fails.
    #[boxed::future]
    pub async fn take_snapshot(name: &VolumeName) -> Result<State> {
        let ledger = Ledger::new(LEDGER.into());
        ledger.load()?;
        let held = ledger
            .get(name)
            .custody
            .state()
            .context("it has left the machine")?;
        let reports = Task::Snapshot(ledger.volume(name), held).run().await?;
        let taken = reports.into_iter().find_map(|report| match report {
            Report::Found(replica) => Some(held.at(replica.snapshot)),
            _ => None,
        });
        taken.context("no snapshot was taken")
    }

    /// Serves a session of another machine. Returns what flows back.
    ///
    /// # Errors
    /// The session asks for anything but the snapshots of a volume that this machine holds.
    #[boxed::future]
    pub async fn serve(&self, session: Session, to: MachineId, input: Body) -> Result<Body> {
        let Session::Read {
            volume: name,
            generation,
            pass: pass @ Pass::Live,
            reading: reading @ Reading::Snapshots,
            takes_holes,
        } = session
        else {
            bail!("its fleetd is restarting");
        };
        let ledger = Ledger::new(LEDGER.into());
        ledger.load()?;
        let custody = ledger.get(&name).custody;
        let held = custody.state();
        let held = held.filter(|held| held.generation == generation && custody.claim.is_none());
        let task = Task::Send {
            volume: ledger.volume(&name),
            held: held.with_context(|| format!("it cannot send {name} now"))?,
            pass,
            reading,
            to,
            takes_holes,
        };
        let chunks = task.exchange(input).await?;
        let entry = Arc::clone(self.sessions.lock().entry(name).or_default());
        Ok(Body::from_stream(chunks.inspect(move |_| {
            // the stream owns a reference, so `is_sending` is true until the stream is dropped
            let _counted = &entry;
        })))
    }
}
