//! Which running fleetd is the member, if several have its certificate.
//!
//! A *copy* is a machine cloned from a member's disk, with its machine ID, its key and its vote.
//! Each fleetd process therefore has a random ID, the *instance*, which members exchange in the
//! [`greeting`](super::greeting) of every connection. A member talks to one instance of each machine.
//!
//! For example, a new instance of m2 connects from a new address. If another instance still answers
//! at m2's published or previous address, the new one is a copy. It stays out until an operator runs
//! `fleetctl cluster join` there. If no other instance answers, m2 has moved, and is admitted.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use identity::MachineIdentity;
use model::MachineId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// Interval at which a copy reports itself to the members.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Time after its last report at which a copy is no longer listed.
const REPORT_LIFETIME: Duration = Duration::from_secs(15);

/// A fleetd process of another machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Instance {
    pub(super) id: String,
    /// Where it accepts connections, as `host:port`.
    pub(super) address: String,
}

/// This instance, and those of the other members.
#[derive(Debug)]
pub struct Instances {
    /// The ID of this instance.
    pub(super) own: String,
    /// The port on which this instance accepts connections.
    pub(super) port: u16,
    /// The directory of the machine's identity.
    directory: PathBuf,
    /// The address of the member of which this machine is a copy.
    original: watch::Sender<Option<String>>,
    /// The token is cancelled when another instance of the machine is admitted.
    admitted: Mutex<BTreeMap<MachineId, (Instance, CancellationToken)>>,
    /// When each copy has last reported itself.
    copies: Mutex<BTreeMap<(MachineId, IpAddr), Instant>>,
}

impl Instances {
    pub(super) fn new(directory: &Path, port: u16) -> Self {
        Instances {
            own: Uuid::new_v4().to_string(),
            port,
            directory: directory.to_owned(),
            original: watch::Sender::new(MachineIdentity::copy_mark(directory)),
            admitted: Mutex::default(),
            copies: Mutex::default(),
        }
    }

    /// Admits an instance of a machine that has this `published` address. `ask` returns the ID of the
    /// machine's instance at an address, if one answers. The result is cancelled when another instance
    /// is admitted.
    ///
    /// # Errors
    /// The instance is a copy of the member at the returned address.
    pub(super) async fn admit<F: Future<Output = Option<String>>>(
        &self,
        machine: &MachineId,
        instance: Instance,
        published: Option<String>,
        ask: impl Fn(String) -> F,
    ) -> Result<CancellationToken, String> {
        let previous = self
            .admitted
            .lock()
            .get(machine)
            .map(|(instance, ..)| instance.clone());
        let is_known = previous.as_ref().is_some_and(|it| it.id == instance.id);
        let mut addresses = Vec::from_iter(published);
        addresses.extend(previous.map(|previous| previous.address));
        addresses.dedup();
        // Look for another running instance only if this one is new and at an unexpected address. A
        // new instance at a known address is a restart or a reboot.
        if !is_known && !addresses.contains(&instance.address) {
            for address in addresses {
                match ask(address.clone()).await {
                    // the same process answers there, so the machine has two addresses
                    Some(id) if id == instance.id => break,
                    Some(_) => return Err(address),
                    None => {}
                }
            }
        }
        if let Ok(address) = instance.address.parse::<SocketAddr>() {
            // stop listing this address as a copy, in case a former copy has taken the member's
            // place
            self.copies.lock().remove(&(machine.clone(), address.ip()));
        }
        let mut admitted = self.admitted.lock();
        let replaced = match admitted.remove(machine) {
            Some((previous, replaced)) if previous.id == instance.id => replaced,
            Some((_, replaced)) => {
                replaced.cancel();
                CancellationToken::new()
            }
            None => CancellationToken::new(),
        };
        admitted.insert(machine.clone(), (instance, replaced.clone()));
        Ok(replaced)
    }

    /// The address of the latest connection with a machine's admitted instance.
    pub(super) fn address(&self, machine: &MachineId) -> Option<String> {
        let admitted = self.admitted.lock();
        Some(admitted.get(machine)?.0.address.clone())
    }

    /// Notes that a copy of a machine has reported itself.
    pub(super) fn note_copy(&self, machine: &MachineId, address: IpAddr) {
        let mut copies = self.copies.lock();
        copies.retain(|_, reported| reported.elapsed() < REPORT_LIFETIME);
        let earlier = copies.insert((machine.clone(), address), Instant::now());
        if earlier.is_none() {
            tracing::warn!(%machine, %address, "keeping a copy of a member out");
        }
    }

    /// The copies of members that are kept out, with their addresses.
    pub fn copies(&self) -> Vec<(MachineId, IpAddr)> {
        let copies = self.copies.lock();
        let current = copies
            .iter()
            .filter(|(_, reported)| reported.elapsed() < REPORT_LIFETIME);
        current.map(|(copy, _)| copy.clone()).collect()
    }

    /// Notes that this machine is a copy of the member at an address. The mark is saved on the
    /// disk, so that this machine stays out even while that member restarts and does not answer.
    pub(super) fn become_copy(&self, original: &str) {
        if self.original().is_some() {
            return;
        }
        if let Err(error) = MachineIdentity::mark_as_copy(&self.directory, original) {
            let error: &dyn std::error::Error = &error;
            tracing::error!(error, "cannot note that this machine is a copy");
        }
        self.original.send_replace(Some(original.to_owned()));
    }

    /// The address of the member of which this machine is a copy, if that is known.
    pub fn original(&self) -> Option<String> {
        self.original.borrow().clone()
    }

    /// Waits until this machine is known to be a copy.
    pub async fn found_original(&self) {
        // fails only if the sender is dropped, which `self` owns
        _ = self.original.subscribe().wait_for(Option::is_some).await;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::cell::Cell;

    use super::*;

    /// An instance is written as `id@address`. The machine has published the address `home`. Returns the
    /// result and the number of questions.
    async fn admit(
        instances: &Instances,
        newcomer: &str,
        running: &[&str],
    ) -> (Result<CancellationToken, String>, usize) {
        let parse = |text: &str| {
            let (id, address) = text.split_once('@').unwrap();
            let (id, address) = (id.to_owned(), address.to_owned());
            Instance { id, address }
        };
        let questions = Cell::new(0);
        let ask = |address| {
            questions.set(questions.get() + 1);
            let mut running = running.iter().map(|text| parse(text));
            std::future::ready(running.find(|it| it.address == address).map(|it| it.id))
        };
        let (machine, published) = (MachineId::parse("m2").unwrap(), Some("home".to_owned()));
        let admitted = instances.admit(&machine, parse(newcomer), published, ask);
        (admitted.await, questions.get())
    }

    #[tokio::test]
    async fn a_new_instance_is_admitted_unless_the_member_still_answers() {
        let directory = tempfile::tempdir().unwrap();
        for (case, previous, newcomer, running, original, questions) in [
            ("restart", Some("a@home"), "b@home", &[][..], None, 0),
            ("new address", Some("a@home"), "a@new", &[], None, 0),
            (
                "reboot at a new address",
                Some("a@home"),
                "b@new",
                &[],
                None,
                1,
            ),
            ("second interface", None, "a@new", &["a@home"], None, 1),
            (
                "copy",
                Some("a@home"),
                "b@new",
                &["a@home"],
                Some("home"),
                1,
            ),
            (
                "copy comes first",
                None,
                "b@new",
                &["a@home"],
                Some("home"),
                1,
            ),
            (
                "address not published yet",
                Some("a@moved"),
                "b@new",
                &["a@moved"],
                Some("moved"),
                2,
            ),
            (
                "member returns",
                Some("b@new"),
                "a@home",
                &["b@new"],
                None,
                0,
            ),
        ] {
            let instances = Instances::new(directory.path(), 7443);
            let mut replaced = None;
            if let Some(previous) = previous {
                replaced = admit(&instances, previous, &[]).await.0.ok();
            }
            let (admitted, asked) = admit(&instances, newcomer, running).await;
            assert_eq!(
                (admitted.err().as_deref(), asked),
                (original, questions),
                "{case}"
            );
            if let Some((previous, replaced)) = previous.zip(replaced) {
                let is_replaced = original.is_none() && previous[..1] != newcomer[..1];
                assert_eq!(replaced.is_cancelled(), is_replaced, "{case}");
            }
        }
    }
}
