//! The members of the cluster: who may use it, the port that they use, and how members reach each other.
//!
//! `fleetctl cluster init` and `join` give a machine an identity: a certificate of the cluster's
//! CA. fleetd then opens one port, on which everything is encrypted. Members, users and machines
//! that want to join connect to it.
//!
//! | file | content |
//! |---|---|
//! | `caller` | who sends a request, and who may call the gRPC services; pure |
//! | `access_list` | the certificates that count, with a copy on the disk |
//! | `address_book` | where the members were found lately |
//! | `address_exchange` | members tell each other what they know of the addresses |
//! | `announcement` | the packet with which members announce themselves on the local network; pure |
//! | `local_network` | sends and receives these packets |
//! | `search` | finds the other members after addresses have changed |
//! | `own_address` | where others reach this machine |
//! | `port` | the TLS port: accepts connections and closes those that lose access |
//! | `connection` | one connection: HTTP, and which service answers a request |
//! | `gateway_relay` | serves store logins through another member while fleetd restarts |
//! | `connector` | connections to the ports of other members |
//! | `path_test` | this machine's part of `fleetctl cluster check` |
//! | `dialer` | their TCP connections, and which of them a firewall has prohibited |
//! | `greeting` | how a connection between two members begins |
//! | `instances` | which fleetd is the member, if a copy of its machine runs too |
//! | `client_limits` | what one client may use at a time |
//! | `memory` | returns unused memory to the operating system |
//! | `member_request` | HTTP requests to other members |
//! | `failure_detector` | notices a dead machine before its lease expires |
//! | `probe` | whether a member's machine is on the network |
//! | `report` | what members see of their disks, clocks and links, for a diagnosis |
//! | `link_test` | which packets pass between two members |
//! | `pending` | limits connections without a certificate |
//! | `publish` | writes this machine's part of the identity records |
//! | `reissue` | makes this machine a member of the cluster in restored records |
//! | `publish_error` | why these two fail |
//! | `backup_records` | opens a backup, to change it before a restore |
//! | `ca_replacement` | replaces the CA, and this machine's key |
//! | `current_identity` | the certificate that this machine uses now |
//! | `repair` | repairs the machine's identity with what the cluster knows |
//! | `this_member` | reads the machine's identity and opens the port |
//! | `refresh` | gets the access list from other members if this machine's is outdated |
//! | `remote_members` | reaches other members while fleetd is down |
//! | `store_control` | what the cluster API needs from the replicated store |
//! | `fencing` | switches lost machines off with a fence agent |

mod access_list;
mod address_book;
mod address_exchange;
mod announcement;
mod backup_records;
mod ca_replacement;
mod caller;
mod client_limits;
mod connection;
mod connector;
mod current_identity;
mod dialer;
mod failure_detector;
pub mod fencing;
mod gateway_relay;
mod greeting;
mod instances;
mod link_test;
mod local_network;
mod member_request;
pub mod memory;
mod own_address;
mod path_test;
mod pending;
mod port;
mod probe;
mod publish;
mod publish_error;
mod refresh;
mod reissue;
mod remote_members;
mod repair;
mod report;
mod search;
mod store_control;
mod this_member;
mod vault;

pub use access_list::{CurrentAccessList, host_and_port};
pub use address_book::AddressBook;
pub use ca_replacement::{
    describe_ca_replacement, follow_ca_replacements, is_left_out, keep_present_authority,
};
pub use caller::{Caller, Denied};
pub use client_limits::{
    AdmittedRequest, Client, ClientLimits, Clients, ConnectionId, LimitReached, REFUSAL_TIMEOUT,
};
pub use connection::{ConnectionAddresses, StoreServices};
pub use connector::MemberConnector;
pub use current_identity::CurrentIdentity;
pub use failure_detector::detect_failures;
pub use instances::Instances;
pub use local_network::first_address;
pub use own_address::{AddressReader, OwnAddress};
pub use path_test::open_test_port;
pub use port::ClusterPort;
pub use publish::follow_identity_records;
pub use publish_error::PublishError;
pub use reissue::{NewIdentity, add_this_machine};
pub use remote_members::RemoteMembers;
pub use repair::repair_identity;
pub use report::TimedReport;
pub use store_control::{StoreControl, StoreMember, StoreStatus};
pub use this_member::{OpenError, ThisMember};
pub use vault::{Enter, Vault};

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use identity::{CertificateOwner, Subject};
use model::MachineId;
use records::IdentityRecords;

/// What the API needs to manage the cluster.
#[derive(Clone)]
pub struct ClusterHandle {
    /// This machine.
    pub machine: MachineId,
    /// The machine's certificate and the CA's.
    pub identity: Arc<CurrentIdentity>,
    /// The members and users.
    pub access_list: Arc<CurrentAccessList>,
    /// Connects to other members.
    pub connector: MemberConnector,
    /// The records of the members, users and join tokens.
    pub records: IdentityRecords,
    /// The replicated store. `None` if the records are in an external etcd.
    pub store: Option<Arc<dyn StoreControl>>,
    /// The servers of the external etcd; empty without one.
    pub etcd_servers: Vec<String>,
}

impl ClusterHandle {
    /// Up to `count` other members: those whose IDs follow `id`, in a ring.
    pub fn members_after(&self, id: &MachineId, count: usize) -> Vec<MachineId> {
        let list = self.access_list.subscribe();
        let members = &list.borrow().members;
        let later = members
            .range(id.clone()..)
            .filter(|(other, _)| *other != id);
        let ring = later
            .chain(members.range(..=id.clone()))
            .map(|(other, _)| other);
        ring.filter(|other| **other != self.machine)
            .take(count)
            .cloned()
            .collect()
    }

    /// Returns the address of a machine that has a leader, but is missing in this machine's access
    /// list. It may have joined while this machine was off. A removed machine can look the same, so
    /// fleetd leaves it to an operator to act on the result.
    #[boxed::future]
    pub async fn find_unlisted_cluster(&self) -> Option<String> {
        let store = self.store.as_ref()?;
        let ask = async |(owner, address): (CertificateOwner, String)| {
            let Subject::Machine(id) = &owner.subject else {
                return None;
            };
            let is_unlisted = self.access_list.caller(Some(&owner)) == Caller::Anonymous;
            (is_unlisted && store.has_leader_at(id, &address).await).then_some(address)
        };
        let unlisted = self.connector.addresses().unlisted().into_iter();
        join_all(unlisted.map(ask))
            .await
            .into_iter()
            .flatten()
            .next()
    }

    /// Whether the machine of another member answers within `limit`, even if its fleetd is down
    /// or stands still.
    pub async fn answers(&self, id: &MachineId, limit: Duration) -> bool {
        probe::answers(id, &self.connector, limit).await
    }

    /// Whether the fleetd of another member accepts a connection within `limit`, at its published
    /// address or where it was found.
    pub async fn responds(&self, id: &MachineId, limit: Duration) -> bool {
        let address = self.access_list.address(id).unwrap_or_default();
        let connect = self.connector.connect(Some(id), &address);
        matches!(tokio::time::timeout(limit, connect).await, Ok(Ok(_)))
    }
}
