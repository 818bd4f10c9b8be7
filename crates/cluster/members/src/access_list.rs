//! The access list: the certificates of members and users that the cluster accepts. Such a
//! certificate is said to *count*.
//!
//! The records may be unreadable when they are needed most: the members must accept each other
//! before they can elect a leader. A copy of the last known list is therefore kept on the disk.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use identity::{CertificateOwner, Subject};
use model::MachineId;
use model::address::IpNetwork;
use os::time::unix_time;
use records::{AccessList, MemberRecord};
use tokio::sync::{Notify, watch};

use super::Caller;
use super::caller::check_expiry;

/// The copy in the directory of the machine's identity.
const FILE: &str = "access-list.json";

/// Maximum time between two checks whether a certificate in use has expired. A single timer would
/// miss a change of the system clock.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// The access list as this machine knows it.
#[derive(Debug)]
pub struct CurrentAccessList {
    machine: MachineId,
    file: PathBuf,
    list: watch::Sender<AccessList>,
    /// Notified when a machine connects that the list does not contain.
    unknown_machine: Notify,
}

impl CurrentAccessList {
    /// Reads the last known list from the directory of the machine's identity. It is empty if there
    /// is none or the file is damaged.
    pub fn load(machine: MachineId, directory: &Path) -> Self {
        let file = directory.join(FILE);
        let list = read(&file).unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(file = %file.display(), %error, "ignoring the saved access list");
            }
            AccessList::default()
        });
        CurrentAccessList {
            machine,
            file,
            list: watch::Sender::new(list),
            unknown_machine: Notify::new(),
        }
    }

    /// Replaces the list, and saves it.
    pub(super) async fn replace(&self, list: &AccessList) {
        let is_changed = self.list.send_if_modified(|current| {
            let is_changed = current != list;
            if is_changed {
                current.clone_from(list);
            }
            is_changed
        });
        if !is_changed {
            return;
        }
        let (file, saved) = (self.file.clone(), list.clone());
        let write = move || os::file::replace_durably(&file, serde_json::to_vec(&saved)?, 0o600);
        let written = os::task::spawn_blocking(write).await;
        if let Ok(Err(error)) = written {
            let file = self.file.display();
            tracing::warn!(%file, %error, "saving the access list failed: retrying when it changes");
        }
    }

    /// Replaces the list with one of another member, if that is newer.
    pub(super) async fn replace_if_newer(&self, list: &AccessList) {
        if list.revision > self.list.borrow().revision {
            tracing::info!(
                revision = list.revision,
                "access list read from another member"
            );
            self.replace(list).await;
        }
    }

    /// Follows the list.
    pub fn subscribe(&self) -> watch::Receiver<AccessList> {
        self.list.subscribe()
    }

    /// Returns the addresses of the members, as `host:port`.
    pub fn addresses(&self) -> Vec<String> {
        let list = self.list.borrow();
        list.members.values().map(host_and_port).collect()
    }

    /// Returns the address of a member, without the port.
    pub fn host(&self, id: &MachineId) -> Option<String> {
        let list = self.list.borrow();
        list.members.get(id).map(|member| member.address.clone())
    }

    /// The IP range from which this machine chooses its published address
    /// (`fleetctl cluster prefer`).
    pub fn preferred_network(&self) -> Option<IpNetwork> {
        self.list
            .borrow()
            .members
            .get(&self.machine)?
            .preferred_network
    }

    /// Returns the address of a member, as `host:port`.
    pub fn address(&self, id: &MachineId) -> Option<String> {
        self.list.borrow().members.get(id).map(host_and_port)
    }

    /// Identifies the caller by a certificate that the cluster's CA has signed.
    pub fn caller(&self, owner: Option<&CertificateOwner>) -> Caller {
        let Some(owner) = owner.filter(|owner| check_expiry(owner, unix_time()).is_ok()) else {
            return Caller::Anonymous;
        };
        let caller = identify(&self.list.borrow(), &self.machine, owner);
        if caller.is_none() && matches!(owner.subject, Subject::Machine(_)) {
            self.unknown_machine.notify_one();
        }
        caller.unwrap_or(Caller::Anonymous)
    }

    /// Waits until a machine connects that the list does not contain. It was removed, or has joined
    /// while this machine could not read the records.
    pub(super) async fn unknown_machine(&self) {
        self.unknown_machine.notified().await;
    }

    /// Asks the other members for their lists if this machine is behind NAT. A refresh usually
    /// begins when an unknown machine connects, but a new leader has no tunnel to this machine
    /// until this machine knows it.
    pub(super) fn refresh_behind_nat(&self) {
        if self
            .list
            .borrow()
            .peer(&self.machine)
            .is_some_and(|peer| peer.behind_nat)
        {
            self.unknown_machine.notify_one();
        }
    }

    /// Whether an address is in the cluster's private WireGuard network.
    pub(super) fn is_in_network(&self, ip: std::net::IpAddr) -> bool {
        self.list
            .borrow()
            .network
            .is_some_and(|network| network.range.contains(ip.to_canonical()))
    }

    /// Returns the other members and their addresses.
    pub fn other_members(&self) -> Vec<(MachineId, String)> {
        let list = self.list.borrow();
        let others = list.members.iter().filter(|(id, _)| **id != self.machine);
        others
            .map(|(id, member)| (id.clone(), host_and_port(member)))
            .collect()
    }

    /// Whether this machine is the only member. A list that is missing does not show that.
    pub fn is_only_member(&self) -> bool {
        self.list.borrow().members.keys().eq([&self.machine])
    }

    /// Whether this is the ID of this machine.
    pub(super) fn is_this_machine(&self, machine: &MachineId) -> bool {
        self.machine == *machine
    }

    /// Returns the ports on which members accept connections.
    pub(super) fn ports(&self) -> BTreeSet<u16> {
        let list = self.list.borrow();
        list.members.values().map(|member| member.port).collect()
    }

    /// Returns the list as other members read it.
    pub fn to_saved(&self) -> AccessList {
        self.list.borrow().clone()
    }

    /// Waits until a certificate no longer counts.
    pub(super) async fn revoked(&self, owner: &CertificateOwner) {
        let mut list = self.list.subscribe();
        let is_revoked = |list: &AccessList| identify(list, &self.machine, owner).is_none();
        let is_user = matches!(owner.subject, Subject::User(_));
        loop {
            tokio::select! {
                // fails only if the sender is dropped, which `self` owns
                _ = list.wait_for(is_revoked) => return,
                () = expired(owner) => return,
                // a user expires without a change of the list
                () = tokio::time::sleep(EXPIRY_INTERVAL), if is_user => {}
            }
        }
    }

    /// Whether this is a machine's certificate of a CA that is being replaced, or has been.
    pub(super) fn is_superseded(&self, owner: &CertificateOwner) -> bool {
        let list = self.list.borrow();
        let replacement = list.ca_replacement.as_ref();
        matches!(owner.subject, Subject::Machine(_))
            && replacement.is_some_and(|new_ca| owner.ca_generation < new_ca.generation)
    }
}

/// Waits until a certificate expires.
async fn expired(owner: &CertificateOwner) {
    while let Ok(time_left) = check_expiry(owner, unix_time()) {
        match time_left {
            Some(time_left) => tokio::time::sleep(time_left.min(EXPIRY_INTERVAL)).await,
            None => std::future::pending().await,
        }
    }
}

/// Returns the caller if the certificate counts.
///
/// A list that lacks `this_machine` may date from before this machine joined. Every machine with a
/// certificate of the CA is accepted then, because only they can provide a newer list.
fn identify(
    list: &AccessList,
    this_machine: &MachineId,
    owner: &CertificateOwner,
) -> Option<Caller> {
    if !list.accepts_authority(owner.ca_generation) {
        return None;
    }
    let fingerprint = owner.fingerprint.to_string();
    match &owner.subject {
        Subject::Machine(id) => {
            let is_outdated = !list.members.contains_key(this_machine);
            let member = list.members.get(id);
            let is_listed =
                member.is_some_and(|member| member.certificate_with(&fingerprint).is_some());
            (is_listed || is_outdated).then(|| Caller::Machine(id.clone()))
        }
        Subject::User(name) => {
            let user = list.users.get(name)?;
            // the certificate before a renewal may be valid for longer than its user
            let is_current = user.expiry().is_none_or(|end| unix_time().as_secs() < end);
            (is_current && user.has_certificate(&fingerprint)).then(|| Caller::User {
                name: name.clone(),
                role: user.role,
                namespaces: user.namespaces().to_vec(),
            })
        }
    }
}

/// The address of a member, as `host:port`. For a member behind NAT, it is the address in the
/// WireGuard network.
pub fn host_and_port(member: &MemberRecord) -> String {
    match &member.peer {
        Some(peer) if peer.behind_nat => join_port(&peer.address.to_string(), member.port),
        _ => join_port(&member.address, member.port),
    }
}

/// Adds a port to an address.
pub(super) fn join_port(address: &str, port: u16) -> String {
    if address.contains(':') {
        format!("[{address}]:{port}")
    } else {
        format!("{address}:{port}")
    }
}

fn read(file: &Path) -> io::Result<AccessList> {
    Ok(serde_json::from_slice(&std::fs::read(file)?)?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::collections::BTreeMap;

    use api_types::v2::Role;
    use identity::Fingerprint;
    use records::UserRecord;

    use super::*;

    fn id(id: &str) -> MachineId {
        MachineId::parse(id).unwrap()
    }

    fn machine(name: &str, certificate: &str) -> CertificateOwner {
        CertificateOwner {
            subject: Subject::Machine(id(name)),
            fingerprint: Fingerprint::of_der(certificate.as_bytes()),
            ca_generation: 0,
            expires: None,
        }
    }

    fn list(members: &[(&str, &str)]) -> AccessList {
        let record = |certificate: &str| MemberRecord {
            fingerprint: Fingerprint::of_der(certificate.as_bytes()).to_string(),
            address: "10.0.0.1".to_owned(),
            port: 7443,
            hostname: String::new(),
            certificate: String::new(),
            certificate_request: String::new(),
            renewal: None,
            peer: None,
            preferred_network: None,
            unknown_fields: model::UnknownFields::default(),
        };
        let alice = UserRecord {
            fingerprint: Fingerprint::of_der(b"alice").to_string(),
            role: Role::Operator,
            expires: None,
            ca_generation: 0,
            previous_fingerprint: None,
            sign_ins: Vec::new(),
            limit: None,
            unknown_fields: model::UnknownFields::default(),
        };
        let members = members.iter();
        AccessList {
            revision: 7,
            members: members
                .map(|(name, certificate)| (id(name), record(certificate)))
                .collect(),
            users: BTreeMap::from([("alice".to_owned(), alice)]),
            ca_replacement: None,
            network: None,
            network_changed: None,
        }
    }

    #[test]
    fn certificate_counts_while_it_is_listed() {
        let list = list(&[("m1", "c1"), ("m2", "c2")]);
        let identify = |owner| identify(&list, &id("m1"), &owner);
        assert_eq!(
            identify(machine("m2", "c2")),
            Some(Caller::Machine(id("m2")))
        );
        assert_eq!(identify(machine("m2", "an earlier one")), None);
        assert_eq!(identify(machine("m3", "c2")), None);
        let user = |certificate: &[u8]| CertificateOwner {
            subject: Subject::User("alice".to_owned()),
            fingerprint: Fingerprint::of_der(certificate),
            ca_generation: 0,
            expires: None,
        };
        let name = "alice".to_owned();
        let role = Role::Operator;
        assert_eq!(
            identify(user(b"alice")),
            Some(Caller::User {
                name,
                role,
                namespaces: Vec::new()
            })
        );
        assert_eq!(identify(user(b"an earlier one")), None);
    }

    #[test]
    fn all_members_are_accepted_until_the_list_has_this_machine() {
        let old_list = list(&[("m1", "c1")]);
        let identify = |owner| identify(&old_list, &id("m3"), &owner);
        assert!(identify(machine("m2", "c2")).is_some());
        let stranger = CertificateOwner {
            subject: Subject::User("mallory".to_owned()),
            fingerprint: Fingerprint::of_der(b"mallory"),
            ca_generation: 0,
            expires: None,
        };
        assert_eq!(identify(stranger), None);
    }

    #[tokio::test]
    async fn list_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let current = CurrentAccessList::load(id("m1"), dir.path());
        assert_eq!(*current.subscribe().borrow(), AccessList::default());
        let list = list(&[("m1", "c1")]);
        current.replace(&list).await;
        let loaded = CurrentAccessList::load(id("m1"), dir.path());
        assert_eq!(*loaded.subscribe().borrow(), list);
        std::fs::write(dir.path().join(FILE), "{").unwrap();
        let loaded = CurrentAccessList::load(id("m1"), dir.path());
        assert_eq!(*loaded.subscribe().borrow(), AccessList::default());
    }
}
