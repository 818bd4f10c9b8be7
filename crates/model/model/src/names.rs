//! The DNS names of units and machines, as a function of the records.
//!
//! | name in `fleet.internal` | addresses (A, AAAA) and ports (SRV) |
//! |---|---|
//! | `web` | of `web.service`, `web.socket` and their instances that take [requests](crate::endpoints) |
//! | `1.web` | of `web@1.service` |
//! | `any.web`, `any.1.web` | the same, including those that are up and not ready |
//! | `_http._tcp.web` | the ports of `web` with the name `http` |
//! | `staging--web`, `default--web` | of `web` in a [namespace](cluster_name), and in none |
//! | `n1.member` | of the machine with this host name or ID |
//! | `member` | of all machines; it is the name in their certificates |
//!
//! The crate `dns` serves the [`Zone`].

mod explain;
mod further;
mod labels;
mod resolution;
pub mod table;
mod view;
mod zone;

use std::net::Ipv4Addr;

pub use explain::{explain, explain_in};
pub(crate) use labels::is_further_name;
pub use labels::label_of;
pub use resolution::{NamedUnit, Resolution};
pub use view::{are_requested, cluster_name, name_in};
pub use zone::{Records, Target, Zone, machine_addresses};

/// The domain of all names.
pub const DOMAIN: &str = "fleet.internal";

/// The label below which the machines are. No unit gets it.
pub const MEMBER: &str = "member";

/// The label before the name of a unit that includes the copies that are not ready. An instance with
/// this name keeps it.
pub const ANY: &str = "any";

/// How many seconds clients may keep an answer, including one that has no records.
pub const TTL_SECONDS: u32 = 1;

/// The address on each machine at which the names are served.
pub const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 153);

/// The port of [`ADDRESS`] at which every machine answers for the names.
pub const PORT: u16 = 7453;

/// The service that connects the machine to the relay, which gets all DNS queries of the units that
/// use the names.
pub const RELAY_LINK_SERVICE: &str = "fleet:names-link.service";

/// The network interface behind which the relay listens.
pub const RELAY_INTERFACE: &str = "fleet-relay";

/// The variable with the options that lead a container to the relay.
pub const PODMAN_VARIABLE: &str = "FLEET_DNS_OPTIONS";

/// The socket on port 53 of [`ADDRESS`], for services that name this address.
pub const RESOLVER_SOCKET: &str = "fleet-resolver.socket";

/// The service behind [`RESOLVER_SOCKET`].
pub const RESOLVER_SERVICE: &str = "fleet-resolver.service";

/// The service that makes systemd-resolved ask for the names.
pub const RESOLVED_LINK_SERVICE: &str = "fleet-resolved-link.service";

/// Whether a text has a name of the cluster, or its domain.
///
/// `member.fleet.internal` alone does not count: programs check certificates against it, and need
/// not resolve it.
pub fn are_mentioned_in(text: &[u8]) -> bool {
    let text = String::from_utf8_lossy(text).to_ascii_lowercase();
    let is_in_name = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    text.match_indices(DOMAIN).any(|(start, _)| {
        let (before, after) = (&text[..start], &text[start + DOMAIN.len()..]);
        let labels = &before[before.trim_end_matches(is_in_name).len()..];
        let is_in_domain = labels.is_empty() || labels.ends_with('.');
        is_in_domain
            && !after.starts_with(|c: char| c.is_ascii_alphanumeric())
            && labels.strip_suffix('.') != Some(MEMBER)
    })
}

/// Whether a text names [`ADDRESS`] as a name server on port 53. A line that also contains [`PORT`]
/// does not count: `resolver 127.0.0.153;` matches, and `127.0.0.153:7453` does not.
pub fn resolver_is_mentioned_in(text: &[u8]) -> bool {
    let (text, address) = (String::from_utf8_lossy(text), ADDRESS.to_string());
    let port = PORT.to_string();
    (text.lines()).any(|line| line.contains(&address) && !line.contains(&port))
}

/// The labels of the services that a text names in lower case: `web` for `1.web.fleet.internal`. Those
/// that contain a variable or a specifier are left out.
pub fn mentioned_labels(text: &str) -> Vec<String> {
    let text = text.to_ascii_lowercase();
    let is_in_label = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    let label = |(start, _)| {
        let (before, after) = (&text[..start], &text[start + DOMAIN.len()..]);
        let before = before.strip_suffix('.')?;
        let rest = before.trim_end_matches(is_in_label);
        let label = &before[rest.len()..];
        let is_complete = label.starts_with(|c: char| c.is_ascii_alphanumeric())
            && !rest.ends_with(['%', '$', '}', ')', '*', '\\'])
            && !after.starts_with(is_in_label);
        (is_complete && label != MEMBER).then(|| label.to_owned())
    };
    text.match_indices(DOMAIN).filter_map(label).collect()
}
