//! The cluster itself: its members, join tokens and users.

use std::ops::Not;

use model::ca_replacement::Phase;
use serde::{Deserialize, Serialize};

use super::{Instability, MachineSummary, ManifestCopies, MemberReport, is_zero};

/// The default of `cluster_port`: members, the API and etcd's API share it. It accepts only TLS.
pub const DEFAULT_CLUSTER_PORT: u16 = 7443;

/// What a user may do. Roles prevent mistakes, not attacks: units run as root, so an operator could
/// take over the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Reads units, machines and events.
    Viewer,
    /// Also changes units and machines.
    Operator,
    /// Also manages members and users.
    Admin,
}

/// The request of a machine that wants to become a member.
///
/// A machine whose request was interrupted may repeat it with the same `certificateRequest`, and
/// gets the same certificate. With another one, a machine that is a member is refused (409).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct JoinRequest {
    /// The secret of the join token.
    pub secret: String,
    /// The machine's ID.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The certificate signing request, PEM.
    pub certificate_request: String,
    /// The port on which the machine accepts connections of the members.
    pub port: u16,
    /// Until the response arrives, the machine sends this text to every TCP connection on its port,
    /// without TLS, and closes the connection. The member connects and compares it, so that a
    /// blocked port is noticed before the machine joins.
    pub probe: String,
    /// The machine's public key for WireGuard.
    #[serde(default)]
    pub network_key: String,
    /// The addresses of the machine's interfaces. If the request arrives from any other address, it
    /// has passed through NAT.
    #[serde(default)]
    pub own_addresses: Vec<std::net::IpAddr>,
}

/// The identity of a new member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct JoinResponse {
    /// The certificate of the cluster's CA, PEM.
    pub ca: String,
    /// The machine's certificate, PEM.
    pub certificate: String,
    /// The address at which the member has reached the machine, without the port.
    pub address: String,
    /// Addresses of members, as `host:port`.
    pub members: Vec<String>,
    /// The cluster's list of members and users as JSON, from which the machine sets up its
    /// WireGuard tunnels. Absent if the cluster has no private network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_list: Option<String>,
    /// Whether the machine is behind NAT, so that the members can connect to it only through the
    /// cluster's private network.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub behind_nat: bool,
}

/// Asks for a join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct TokenRequest {
    /// How long the token is valid, in seconds.
    pub valid_seconds: u64,
    /// A token to make valid instead of generating a new one: the token that was given to
    /// `fleetctl cluster init`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// A join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Token {
    /// The token, as `fleetctl cluster join` expects it.
    pub token: String,
    /// The address of the member that answered, as `fleetctl cluster join` expects it.
    pub address: String,
}

/// Adds a user, or replaces the certificate and the role of an existing one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct UserRequest {
    /// What the user may do.
    pub role: Role,
    /// The certificate signing request, PEM.
    pub certificate_request: String,
    /// How long the certificate is valid, in seconds; `None` if it never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_seconds: Option<u64>,
    /// The namespaces to which the user is limited; empty for the whole cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<model::Namespace>,
}

/// Asks for a new certificate for an existing user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct RenewalRequest {
    /// The certificate signing request, PEM.
    pub certificate_request: String,
    /// How long the certificate is valid, in seconds. A user who expires needs it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_seconds: Option<u64>,
    /// The certificate that is in use, PEM. Of the user's earlier certificates, only this one stays
    /// valid. The default is the latest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_in_use: Option<String>,
}

/// Asks for a link with which a browser signs in to the web UI.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct SignInRequest {
    /// How long the link is valid.
    pub valid_seconds: u64,
}

/// A link with which one browser can sign in to the web UI.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SignInLink {
    /// The link, with its secret.
    pub url: String,
    /// When it expires, in milliseconds since the Unix epoch.
    pub expires: u64,
}

/// The identity of a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct UserResponse {
    /// The certificate of the cluster's CA, PEM.
    pub ca: String,
    /// The user's certificate, PEM.
    pub certificate: String,
    /// Addresses of members, as `host:port`.
    pub members: Vec<String>,
    /// When the certificate expires, in milliseconds since the Unix epoch; `None` if it never does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<u64>,
    /// The namespaces to which the user is limited; empty for the whole cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<model::Namespace>,
}

/// A user of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct User {
    /// The user's name.
    pub name: String,
    /// What the user may do.
    pub role: Role,
    /// When the certificate expires, in milliseconds since the Unix epoch; `None` if it never does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<u64>,
    /// Whether the user needs a new certificate, because the present certificate has expired or its
    /// CA was replaced.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub needs_certificate: bool,
    /// The namespaces to which the user is limited; empty for the whole cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<model::Namespace>,
}

/// The state of the cluster, as one member sees it. It is available without a leader.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterStatus {
    /// The machine that answered.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The servers of an external etcd. Empty if the members store the records themselves.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub etcd_servers: Vec<String>,
    /// The cluster's network, if it has one and the records can be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<super::NetworkStatus>,
    /// The front, if it is enabled; only with `diagnose`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub front: Option<super::FrontStatus>,
    /// Why alarms do not arrive; only with `diagnose`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alarm_failure: Option<String>,
    /// Whether the cluster refuses warnings about lost or exposed data; only with `diagnose`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub strict: bool,
    /// The members, by machine ID.
    pub members: Vec<Member>,
    /// Whether the store has a leader, and most voters can save writes. With an external etcd: whether
    /// a test write succeeds, and the watches of the answering machine are current.
    pub writable: bool,
    /// The error that keeps the answering machine from using the external etcd.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd_error: Option<String>,
    /// How many seconds ago this machine last heard from a leader; 0 if there is one.
    #[serde(skip_serializing_if = "is_zero")]
    pub without_leader_seconds: u64,
    /// What is wrong with the external etcd, and what to do about it, one sentence each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub etcd_problems: Vec<String>,
    /// If the answering machine was removed from the cluster, the address of a remaining member.
    /// Otherwise empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub removed_by: String,
    /// If the answering machine has missed a replacement of the CA, the address of a member that
    /// has the new CA. Otherwise empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub new_ca_at: String,
    /// If the answering machine finds no leader because the cluster continues with members that
    /// joined while it was off, the address of such a member. Otherwise empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub continues_at: String,
    /// The latest replacement of the CA, if there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_replacement: Option<CaReplacement>,
    /// The directory in which the answering machine has set its old records aside. It does so when
    /// it rejoins a cluster that has continued without it. Empty after the next restart of fleetd.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub previous_records: String,
    /// The addresses and fenced units that are down because the embedded store has no leader.
    /// Absent if it has a leader, or if the answering machine cannot read its copy of the records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub down: Option<LeaseBound>,
    /// The members' reports on their disks, clocks and connections; only with `diagnose`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reports: Vec<MemberReport>,
    /// The files of units that are on too few machines; only if the request asks for a diagnosis.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing_copies: Vec<ManifestCopies>,
    /// The volumes that have problems, or whose units would wait for a lost machine; only with `diagnose`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes_at_risk: Vec<super::Volume>,
    /// The problems that the machines' own checks reveal; only with `diagnose`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub diagnosis: Vec<super::Problem>,
    /// All faults, one sentence each; only with `diagnose`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
}

/// The addresses and units that a machine gives up when it cannot renew its lease.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct LeaseBound {
    /// The addresses of units (`Address=`).
    pub addresses: Vec<String>,
    /// The units with `Fence=yes`.
    pub fenced_units: Vec<String>,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct Member {
    /// The machine's ID.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The name of the machine, which need not be unique.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// The address, as `host:port`.
    pub address: String,
    /// The version of its fleetd; empty while the machine is not registered, and without a leader.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// The machine's role in the embedded store. Absent if it keeps no copy of the records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_role: Option<StoreRole>,
    /// Whether the machine keeps no copy of the records, and uses the store through other members.
    #[serde(skip_serializing_if = "Not::not")]
    pub store_client: bool,
    /// Whether this machine leads the store.
    #[serde(skip_serializing_if = "Not::not")]
    pub leader: bool,
    /// Whether the member is online; absent if the answering machine does not know. A member with a
    /// copy of the records must answer the store's leader and be able to write to its disk. A voter
    /// must also keep up with the records. A `storeClient` must be registered. While the store has
    /// no leader, any member that accepts connections counts as online.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub online: Option<bool>,
    /// Whether the machine responds, but does not save the records in time.
    #[serde(skip_serializing_if = "Not::not")]
    pub behind: bool,
    /// How many writes the machine's copy is behind the leader.
    #[serde(skip_serializing_if = "is_zero")]
    pub lag: u64,
    /// Set if the machine is registered, and was lost several times within minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unstable: Option<Instability>,
    /// The addresses of clones: other machines that have this member's ID. The cluster refuses
    /// them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<String>,
}

impl Member {
    /// What identifies a member.
    pub fn summary(&self) -> MachineSummary {
        let host = self.address.rsplit_once(':').map_or("", |(host, _)| host);
        MachineSummary {
            machine_id: self.machine_id.clone(),
            hostname: self.hostname.clone(),
            primary_ip: host.trim_matches(['[', ']']).to_owned(),
            ..MachineSummary::default()
        }
    }
}

/// The role of a machine in the embedded store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum StoreRole {
    /// Its vote counts: most voters must be online for writes.
    Voter,
    /// It has a full copy, and replaces a voter that fails.
    Standby,
    /// It is receiving its copy.
    Joining,
}

/// What would happen if this machine continued alone as a new cluster. Requests for it fail with
/// 409 while the cluster has a leader.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct RecoverStatus {
    /// The machine that answered.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// How many seconds ago this machine last heard from a leader. A recovery loses anything that
    /// the cluster has written since then.
    pub without_leader_seconds: u64,
    /// The IDs of the voters that do not respond.
    pub missing: Vec<String>,
}

/// What a backup contains.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct BackupSummary {
    /// When it was written, in seconds since the Unix epoch; `None` if that was before 1.3.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<u64>,
    /// The names of the units.
    pub units: Vec<String>,
    /// The names of the sets.
    pub sets: Vec<String>,
    /// The units with `Sticky=yes`, whose data is on their machines.
    pub sticky_units: Vec<String>,
    /// The IDs of the members.
    pub members: Vec<String>,
}

/// Explains to a machine that its cluster continues with members that it does not know.
pub fn missed_new_members(address: &str) -> String {
    format!(
        "The cluster continues at {address}, with members that have joined while this machine was off. Run \
         \"fleetctl cluster token\" there, and the printed command here."
    )
}

impl Member {
    /// Whether the URL of a server has this member's address or host name.
    pub fn hosts(&self, url: &str) -> bool {
        let host_of =
            |address: &str| Some(address.rsplit("://").next()?.rsplit_once(':')?.0.to_owned());
        host_of(url)
            .is_some_and(|host| host == self.hostname || Some(host) == host_of(&self.address))
    }
}

/// The latest replacement of the CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct CaReplacement {
    /// Counts the replacements, from 1.
    pub generation: u32,
    /// How far it is.
    pub phase: Phase,
    /// Who has asked for it.
    pub author: String,
    /// The IDs of the members that have not completed the current phase. Once the replacement has
    /// finished, the IDs of the members that have no certificate of the new CA.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending: Vec<String>,
    /// The number of users without a certificate of the new CA.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub users_without_certificate: u64,
}
