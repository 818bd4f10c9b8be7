//! The record of the network, and the places of the members in it.

use etcd_access::Error;
use etcd_client::{Compare, CompareOp, Txn};
use model::MachineId;
use model::network::{Network, Peer};

use super::{AccessList, IdentityRecords, NETWORK, put};
use crate::{RecordKind, Registry, compare};

impl AccessList {
    /// The place of a member in the present network.
    pub fn peer(&self, id: &MachineId) -> Option<&Peer> {
        let (network, peer) = (self.network?, self.members.get(id)?.peer.as_ref()?);
        let is_inside = network.range.contains(peer.address)
            && ![network.range.ip, network.range.last_address()].contains(&peer.address);
        is_inside.then_some(peer)
    }
}

impl IdentityRecords {
    /// Writes the network, unless the record differs from `expected`.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn put_network(
        &self,
        expected: Option<Network>,
        network: Network,
    ) -> Result<(), Error> {
        let key = self.network_key();
        let unchanged = match expected.and_then(|it| serde_json::to_vec(&it).ok()) {
            Some(value) => Compare::value(key.clone(), CompareOp::Equal, value),
            None => compare::absent(key.clone()),
        };
        let txn = Txn::new().when([unchanged]).and_then([put(key, &network)]);
        self.etcd.txn("writing the network", txn).await.map(drop)
    }

    /// Switches the network off.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn remove_network(&self) -> Result<(), Error> {
        self.delete("removing the network", self.network_key())
            .await
            .map(drop)
    }

    /// Records the key of a member, and gives the member an address that no other one and no unit has.
    /// Returns the new list. The member has no [place](AccessList::peer) in it if the range is full.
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
                    .filter_map(|it| Some(list.peer(it)?.address)),
            );
            let address = present
                .map(|it| it.address)
                .or_else(|| list.network?.free_address(&taken));
            let (Some(address), Some(mut member)) = (address, list.members.get(id).cloned()) else {
                return Ok(list);
            };
            member.peer = Some(Peer {
                address,
                key: key.to_owned(),
                behind_nat: behind_nat || present.is_some_and(|it| it.behind_nat),
            });
            if member.peer.as_ref() == present {
                return Ok(list);
            }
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
