//! Where a member is, and how it reaches the others.

use std::sync::Arc;
use std::time::Duration;

use crate::members::PROTOCOL;
use crate::peers::Connect;
use crate::proto::peerpb::Member;

/// How a store and others form a cluster.
#[derive(Clone)]
pub struct ClusterOptions {
    /// Where this member is at the start.
    pub place: Place,
    /// Addresses of members whose cluster a new store joins. If it is empty, the store is the first
    /// member of a new cluster.
    pub join: Vec<String>,
    /// Opens connections to members.
    pub connect: Connect,
    /// The maximum number of members that vote: 3 or 5. See [`wanted_copies`](crate::wanted_copies).
    pub max_voters: usize,
    /// The names and addresses of the other members. The store itself lists only those with a copy
    /// of its incarnation.
    pub others: KnownMembers,
    /// Maximum time for other members to answer before this one votes. One that starts asks them
    /// whether the cluster was recovered without it.
    pub patience: Duration,
}

/// Returns the names and addresses of members.
pub type KnownMembers = Arc<dyn Fn() -> Vec<(String, String)> + Send + Sync>;

/// Where a member is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Place {
    /// The address at which the other members reach it.
    pub address: String,
    /// Members of one zone may fail together, so copies and votes are spread over the zones.
    pub zone: String,
}

/// The record of a member with a copy.
pub(crate) fn member(id: u64, name: &str, place: Place) -> Member {
    Member {
        id,
        name: name.to_owned(),
        address: place.address,
        protocol: PROTOCOL,
        serves_clients: true,
        zone: place.zone,
    }
}
