//! Plans what one machine does with one managed volume. The crate `volumes` observes and acts; this
//! crate has no clock and no I/O.
//!
//! One directory of a volume is valid. The record names its machine and its generation, and that machine
//! has the same generation in its [`Custody`], on its disk. Units start only while both agree.
//!
//! A move, a failover, a restore and the first start all end in the same way. The machine gets a complete
//! directory, notes a claim on the next generation, writes the record, and installs the directory. The
//! write of the record decides. A move has these steps before it, from left to right, with a row for
//! each machine:
//!
//! ```text
//! next machine   copies ─▶ writes "copied"                        ─▶ copies the rest ─▶ claims
//! holder                                   ─▶ stops the units ─▶ writes "released"
//! ```
//!
//! A holder that wants a released volume back claims the next generation too, so only one of the two
//! succeeds. The disks outrank restored records: a holder with a later generation writes the record again,
//! and one that has released its generation does not use it again.
//!
//! The *holder* is the machine with the valid directory. A replicated volume is kept in a file
//! system *image*, and only the record of such a volume has a `size`.
//!
//! | file | decides |
//! |---|---|
//! | `holder`, `other` | the next step of a machine with a generation, and without one |
//! | `retention` | which states may be deleted |
//! | `succession`, `loss`, `in_sync` | whether a replica may take over |
//! | `lost_writes` | when the warning that a failover may have lost writes begins, and ends by itself |
//! | `departure` | which machines do not take over, because they have shut down before the holder |
//! | `replication` | whether a shutdown or a restore must still wait for replicas |
//! | `adoption` | with which state an operator continues |
//! | `replicas`, `space` | where the replicas are; what fits, and when a volume grows |
//! | `backups` | when a backup is due, which one is restored, and which expire |

mod adoption;
pub mod backups;
mod custody;
pub mod departure;
mod holder;
mod in_sync;
mod loss;
mod lost_writes;
mod other;
mod replicas;
mod replication;
mod retention;
mod situation;
pub mod space;
mod step;
mod succession;

pub use adoption::{Found, Location, choose_machine, find_states, machine_for_new_data};
pub use custody::{Claim, Custody, Reason, Source, Stamp};
pub use in_sync::{FRESH_SNAPSHOT, LagMeter};
pub use loss::LossMeter;
pub use lost_writes::has_lost_nothing;
pub use replicas::ReplicaNeeds;
pub use replication::Replication;
pub use retention::{expired, must_set_aside, superseded};
pub use situation::{Copied, Demand, Directory, Situation};
pub use space::size_to_grow_to;
pub use step::{Pass, Plan, Pull, Step};
pub use succession::{HolderAbsence, Succession};

use model::volume::{Access, State, VolumeRecord};

/// Returns what the units of the volume may do, and the machine's next step.
pub fn plan(situation: &Situation<'_>) -> Plan {
    match (situation.custody.claim, situation.custody.held) {
        (Some(claim), _) => finish_claim(situation, claim),
        (None, Some(held)) => holder::plan(situation, held),
        (None, None) => other::plan(situation),
    }
}

/// Takes a noted claim to its end: writes the record, and then installs the directory. Gives the
/// claim up if it can no longer succeed, as when another machine was faster.
///
/// For example, m2 and m3 both claim generation 5, and m2 writes the record first. m2 then finds
/// its claim in the record, and installs. m3 finds generation 5 taken, and gives up.
fn finish_claim(situation: &Situation<'_>, claim: Claim) -> Plan {
    let Situation {
        machine, record, ..
    } = *situation;
    let reason = "taking over its data".to_owned();
    let (waiting, revoked) = (Access::Waiting(reason.clone()), Access::Revoked(reason));
    let give_up = Step::Note(Custody {
        claim: None,
        ..*situation.custody
    });
    let is_successor =
        |record: &VolumeRecord| *situation.succession == Succession::Successor(record.generation);
    let needs_image = matches!(
        claim.source,
        Source::Replica { .. } | Source::Subvolume { .. }
    );
    if needs_image && situation.image.is_none() {
        return Plan::new(waiting, give_up);
    }
    let step = match record {
        // the claim has succeeded: the record names it
        Some(record) if record.machine == *machine && Stamp::of(record) == claim.stamp => {
            Step::Install(claim)
        }
        // the generation is taken, or the record belongs to data of another origin
        Some(record) if !claim.stamp.is_after(record) => return Plan::new(waiting, give_up),
        // confirm a failover before writing it: the holder may have returned since the claim was
        // noted, and written for hours
        Some(record) if claim.reason == Reason::Failover && !is_successor(record) => {
            // a machine that cannot read the present records keeps its claim, and waits
            let is_refuted = *situation.succession != Succession::Unknown;
            return Plan {
                access: Some(waiting),
                step: is_refuted.then_some(give_up),
            };
        }
        // the claim can still succeed
        _ => Step::Write(record_for_claim(situation, claim)),
    };
    if claim.source == Source::InPlace {
        Plan::new(waiting, step)
    } else {
        // Other data replaces the directory. The units stop even before the record is written, so
        // that the present generation stays valid, and replicated, for as long as they write to it.
        situation.when_down(revoked, step)
    }
}

/// Returns the record whose write makes a claim succeed.
fn record_for_claim(situation: &Situation<'_>, claim: Claim) -> VolumeRecord {
    let previous = situation.record;
    let mut next = situation.record_for(claim.stamp.with_all_writes(claim.branch), claim.base);
    next.is_copy = claim.reason == Reason::Copy;
    if matches!(claim.reason, Reason::Copy | Reason::Failover) {
        next.in_sync = previous.and_then(|previous| in_sync::inherit(previous, &next));
    }
    match (claim.reason, previous) {
        // the replica may lack the last writes of the lost holder, so the operator is warned
        (Reason::Failover, Some(previous)) if !previous.is_complete(claim.base) => {
            lost_writes::note_failover(&mut next, previous, situation.fidelity, situation.now);
        }
        // an operator has chosen other data, which ends these warnings
        (Reason::Choice, _) if claim.source != Source::InPlace => next.lost_writes.clear(),
        _ => {}
    }
    if claim.source == Source::Restored {
        // start without replicas: none has a snapshot of the restored data, and their machines may
        // be gone for good
        next.size = None;
        next.replicas.clear();
    }
    next
}

impl Situation<'_> {
    /// Returns the record that makes this machine the holder of the generation of `tip`. `base` is
    /// the state from which that generation begins, if it is known. The previous holder of a
    /// replicated volume keeps a replica.
    fn record_for(&self, tip: State, base: Option<State>) -> VolumeRecord {
        let mut next = VolumeRecord::new(self.machine.clone(), tip.origin, tip.generation);
        let lineage = self.record.map(VolumeRecord::lineage).unwrap_or_default();
        next.lineage = lineage.fork(base, tip);
        if let Some(record) = self.record {
            next.revision = record.revision;
            next.unknown_fields = record.unknown_fields.clone();
            next.size = record.size;
            next.keep_replaced = record.keep_replaced;
            next.rebuilding = record.rebuilding.clone();
            next.replicas = record.replicas.clone();
            let is_replicated = record.has_image();
            if is_replicated {
                next.replicas.insert(record.machine.clone());
            }
            next.replicas.remove(self.machine);
            next.departed = &record.departed & &next.replicas;
            next.lost_writes = record.lost_writes.clone();
            next.failed_generations = record.failed_generations.clone();
            next.failed_generations
                .retain(|holder, _| record.lost_writes.contains_key(holder));
        }
        next
    }

    /// Takes a step that replaces the directory, once no unit has it open.
    fn when_down(&self, access: Access, step: Step) -> Plan {
        Plan {
            access: Some(access),
            step: (!self.demand.is_up).then_some(step),
        }
    }

    fn claim_in_place(&self) -> Step {
        let base = self.custody.state();
        Step::Note(
            self.custody
                .claiming(Source::InPlace, base, self.record, self.now),
        )
    }
}
