//! How the front passes the requests of a [domain](crate::domain) to its instances.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// How long a front uses a port after it has last seen the instance there.
pub const ROUTE_LIFETIME: Duration = Duration::from_secs(15);

/// How long a machine keeps other units from a port that a site has left. The fronts learn of the stop a
/// few seconds later at most, and their routes have expired by the end.
pub const PORT_RESERVATION: Duration = Duration::from_secs(ROUTE_LIFETIME.as_secs() + 6);

/// What a unit asks of the front.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Routing {
    /// `DomainBalance=`.
    pub balance: Balance,
    /// `DomainProtocol=grpc`: the unit speaks HTTP/2 without TLS.
    pub is_grpc: bool,
}

/// Which instance gets a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Balance {
    /// The instances on the machine of the front, if it has any and they are not busy.
    #[default]
    Local,
    /// The instances on the machine of the front, if it has any, however busy they are.
    StrictLocal,
    /// All instances in turn.
    Spread,
    /// The instance that the client's cookie names.
    Sticky,
}

impl Balance {
    pub(crate) fn parse(text: &str) -> Option<Balance> {
        match text {
            "local" => Some(Balance::Local),
            "strict-local" => Some(Balance::StrictLocal),
            "spread" => Some(Balance::Spread),
            "sticky" => Some(Balance::Sticky),
            _ => None,
        }
    }
}
