//! The record of the network, and the members as its WireGuard peers.
//!
//! An [`AccessList`] has the members and the network as of one revision. The record
//! `network-changed` has the time of an administrator's last change. It stays when the network is
//! disabled, so that machines can tell a disabled network from a lost record.

use std::collections::BTreeMap;
use std::time::SystemTime;

use etcd_access::Error;
use etcd_client::{Compare, CompareOp, Txn, TxnOp};
use model::MachineId;
use model::network::{Network, Peer};

use super::{AccessList, IdentityRecords, NETWORK, NETWORK_CHANGED, put};
use crate::{RecordKind, Registry, compare};

impl AccessList {
    /// A member's address and key in the present network. `None` if its address is no host address
    /// of the network's range.
    pub fn peer(&self, id: &MachineId) -> Option<&Peer> {
        let (network, peer) = (self.network?, self.members.get(id)?.peer.as_ref()?);
        let is_inside = network.range.contains(peer.address)
            && ![network.range.ip, network.range.last_address()].contains(&peer.address);
        is_inside.then_some(peer)
    }
}

impl IdentityRecords {
    /// Replaces the network of `list`, or removes it, as an administrator has decided. Returns false if
    /// another change came first.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn change_network(
        &self,
        list: &AccessList,
        network: Option<Network>,
    ) -> Result<bool, Error> {
        let now = os::time::unix_millis(SystemTime::now());
        // each change gets a later time than the previous one, even if this clock is behind
        let changed_at = Some(now).max(
            list.network_changed
                .map(|earlier| earlier.saturating_add(1)),
        );
        self.write_network(list, network, changed_at).await
    }

    /// Marks a network as active, unless its record differs from `trial`. Until then, a new network
    /// only tests its paths.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn activate_network(&self, trial: Network) -> Result<(), Error> {
        let key = self.network_key();
        let unchanged = Compare::value(
            key.clone(),
            CompareOp::Equal,
            serde_json::to_vec(&trial).unwrap_or_default(),
        );
        let txn = Txn::new().when([unchanged]).and_then([put(
            key,
            &Network {
                active: true,
                ..trial
            },
        )]);
        self.etcd.txn("activating the network", txn).await.map(drop)
    }

    /// Writes the network back after the records have lost it. The members get their `peers` first,
    /// because a member without one would choose a new address. Stops at a record that has changed
    /// since `list`, as when another machine does the same.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn restore_network(
        &self,
        list: &AccessList,
        network: Network,
        changed_at: Option<u64>,
        peers: &BTreeMap<MachineId, Peer>,
    ) -> Result<(), Error> {
        for (id, member) in list
            .members
            .iter()
            .filter(|(id, member)| member.peer.as_ref() != peers.get(*id))
        {
            let (key, mut member) = (self.member_key(id), member.clone());
            member.peer = peers.get(id).cloned();
            let txn = Txn::new()
                .when([compare::exists(key.clone()), unchanged(&key, list)])
                .and_then([put(key, &member)]);
            if !self
                .etcd
                .txn("restoring the network", txn)
                .await?
                .succeeded()
            {
                return Ok(());
            }
        }
        self.write_network(list, Some(network), changed_at)
            .await
            .map(drop)
    }

    async fn write_network(
        &self,
        list: &AccessList,
        network: Option<Network>,
        changed_at: Option<u64>,
    ) -> Result<bool, Error> {
        let (key, time_key) = (
            self.network_key(),
            format!("{}{NETWORK_CHANGED}", self.prefix),
        );
        let txn = Txn::new().when([unchanged(&key, list), unchanged(&time_key, list)]);
        let mut writes = Vec::from_iter(changed_at.map(|time| put(time_key, &time)));
        writes.push(match network {
            Some(network) => put(key, &network),
            None => TxnOp::delete(key, None),
        });
        Ok(self
            .etcd
            .txn("writing the network", txn.and_then(writes))
            .await?
            .succeeded())
    }

    /// Records the WireGuard key of a member. A member without an address gets one that no other
    /// member and no unit has. Returns the new list. The member has no [peer](AccessList::peer) in
    /// it if the range is full.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn add_peer(
        &self,
        registry: &Registry,
        id: &MachineId,
        key: &str,
        behind_nat: bool,
    ) -> Result<AccessList, Error> {
        let units = registry
            .snapshot(&[RecordKind::Files, RecordKind::Units])
            .await?;
        loop {
            let list = self.read_access_list().await?;
            let (present, mut taken) = (list.peer(id), units.unit_addresses());
            taken.extend(
                list.members
                    .keys()
                    .filter_map(|id| Some(list.peer(id)?.address)),
            );
            let address = present
                .map(|peer| peer.address)
                .or_else(|| list.network?.free_address(&taken));
            let (Some(address), Some(mut member)) = (address, list.members.get(id).cloned()) else {
                return Ok(list);
            };
            member.peer = Some(Peer {
                address,
                key: key.to_owned(),
                behind_nat: behind_nat || present.is_some_and(|peer| peer.behind_nat),
            });
            if member.peer.as_ref() == present {
                return Ok(list);
            }
            // Compare the whole list, so that two members cannot take the same address. The next
            // pass finds out whether the write has succeeded.
            let unchanged = compare::unchanged_since(self.access_list_range(), list.revision);
            let txn = Txn::new()
                .when([unchanged, compare::exists(self.member_key(id))])
                .and_then([put(self.member_key(id), &member)]);
            self.etcd.txn("adding a member to the network", txn).await?;
        }
    }

    fn network_key(&self) -> String {
        format!("{}{NETWORK}", self.prefix)
    }
}

fn unchanged(key: &str, since: &AccessList) -> Compare {
    Compare::mod_revision(key, CompareOp::Less, since.revision + 1)
}
