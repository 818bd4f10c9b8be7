//! Who sends a request, and who may call the gRPC services.

use std::time::Duration;

use api_types::v2::Role;
use identity::CertificateOwner;
use model::{MachineId, Namespace, format_time_span};

/// Who sends a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caller {
    /// A process that may open the API's unix socket: root and the group `fleet`.
    Local,
    /// Anyone who can connect to a TCP socket of `fleet.socket`, as in fleet 1.0.
    Unencrypted,
    /// A client of the cluster's port without a certificate, or with one that was revoked.
    Anonymous,
    /// A member of the cluster.
    Machine(MachineId),
    /// A user of the cluster.
    User {
        /// The user's name.
        name: String,
        /// What the user may do.
        role: Role,
        /// The namespaces to which the user is limited; empty for the whole cluster.
        namespaces: Vec<Namespace>,
    },
}

/// Why a request is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The client has no valid certificate.
    #[error(
        "no valid certificate: an admin of the cluster creates one with \"fleetctl cluster user add\", and \
         machines get theirs with \"fleetctl cluster join\""
    )]
    NoCertificate,
    /// The client's certificate has expired.
    #[error(
        "the certificate expired {} ago: an admin of the cluster creates a new one with \"fleetctl \
         cluster user renew\"",
        format_time_span(*.seconds_ago)
    )]
    Expired {
        /// By the clock of this machine.
        seconds_ago: u64,
    },
    /// The request needs another role.
    #[error("the user has the role {}: the request needs the role {}", name(*.has), name(*.needs))]
    Role {
        /// The user's role.
        has: Role,
        /// The least role that may make the request.
        needs: Role,
    },
    /// The request must be encrypted.
    #[error(
        "members, users and credentials are managed through the cluster's TLS port or on a member, not on this \
         port"
    )]
    Unencrypted,
}

/// Returns how long a certificate remains valid; `None` if it never expires. `now` is the time since the
/// Unix epoch.
///
/// # Errors
/// The certificate has expired.
pub(super) fn check_expiry(
    owner: &CertificateOwner,
    now: Duration,
) -> Result<Option<Duration>, Denied> {
    match owner.expires.map(Duration::from_secs) {
        Some(expires) if expires <= now => Err(Denied::Expired {
            seconds_ago: (now - expires).as_secs(),
        }),
        expires => Ok(expires.map(|expires| expires - now)),
    }
}

/// Checks whether a caller may call a gRPC method, such as `/etcdserverpb.KV/Range`. Admins may use
/// etcd's API, but not the services between members.
///
/// # Errors
/// Describes what is missing.
pub(super) fn check_grpc_access(caller: &Caller, path: &str) -> Result<(), Denied> {
    match caller {
        Caller::Machine(_) => Ok(()),
        Caller::User {
            role: Role::Admin, ..
        } if is_etcd_method(path) => Ok(()),
        Caller::User { role, .. } => Err(Denied::Role {
            has: *role,
            needs: Role::Admin,
        }),
        Caller::Local | Caller::Unencrypted | Caller::Anonymous => Err(Denied::NoCertificate),
    }
}

/// Whether a gRPC method belongs to etcd's API.
pub(super) fn is_etcd_method(path: &str) -> bool {
    const PACKAGES: [&str; 3] = ["/etcdserverpb.", "/v3lockpb.", "/v3electionpb."];
    PACKAGES.iter().any(|package| path.starts_with(package))
}

fn name(role: Role) -> &'static str {
    match role {
        Role::Viewer => "viewer",
        Role::Operator => "operator",
        Role::Admin => "admin",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(role: Role) -> Caller {
        let name = "alice".to_owned();
        Caller::User {
            name,
            role,
            namespaces: Vec::new(),
        }
    }

    #[test]
    fn only_machines_use_the_services_between_members() {
        let machine = Caller::Machine(MachineId::parse("m1").expect("a valid ID"));
        let check = |caller: &Caller, path| check_grpc_access(caller, path).is_ok();
        for path in ["/etcdserverpb.KV/Range", "/peerpb.Peer/Send", "/x"] {
            assert!(check(&machine, path));
            assert!(!check(&Caller::Anonymous, path));
            assert!(!check(&user(Role::Operator), path));
        }
        assert!(check(&user(Role::Admin), "/etcdserverpb.KV/Range"));
        assert!(check(&user(Role::Admin), "/v3lockpb.Lock/Lock"));
        assert!(!check(&user(Role::Admin), "/peerpb.Peer/Send"));
    }
}
