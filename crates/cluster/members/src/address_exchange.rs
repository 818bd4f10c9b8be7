//! Members tell each other where they have found the others, on the cluster's port. This works
//! without a leader, and before the API has started.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Response, StatusCode};
use axum::response::IntoResponse;
use http_body_util::Full;
use hyper::body::Incoming;
use model::MachineId;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::access_list::join_port;
use super::member_request::{read_json, send_on};
use super::{AddressBook, Caller, CurrentAccessList, MemberConnector};

/// The path of the request.
pub(super) const PATH: &str = "/fleet/v2/cluster/addresses";

/// Maximum size of a message. It suffices for more than 10,000 members.
const MAX_BYTES: usize = 1 << 20;

/// Maximum time for a message to arrive.
const TIMEOUT: Duration = Duration::from_secs(5);

/// What a member knows. The request and the response have the same content.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Message {
    /// The port on which the sender accepts members.
    port: u16,
    /// The machine that leads the store; `None` if the sender has no leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<String>,
    /// The addresses by machine ID, as `host:port`.
    members: BTreeMap<String, String>,
}

/// This machine's side of the exchange.
#[derive(Clone, Copy)]
pub(super) struct AddressExchange<'a> {
    pub(super) access_list: &'a CurrentAccessList,
    pub(super) addresses: &'a AddressBook,
    /// This machine's port.
    pub(super) port: u16,
}

impl AddressExchange<'_> {
    /// Asks whichever member is at an address, and tells it the addresses that this machine knows.
    /// Returns the machine that leads the store there.
    ///
    /// # Errors
    /// No member answers in time. A machine that was removed from the cluster is none.
    pub(super) async fn ask(
        self,
        connector: &MemberConnector,
        address: &str,
    ) -> io::Result<Option<MachineId>> {
        let (owner, stream) = connector.connect_to_any(address).await?;
        match self.access_list.caller(Some(&owner)) {
            Caller::Machine(machine) if self.access_list.is_this_machine(&machine) => {
                return Ok(None);
            }
            Caller::Machine(_) => {}
            _ => return Err(io::Error::other("the machine there is no member")),
        }
        let request = Request::post(PATH).body(Full::from(serde_json::to_vec(&self.message())?));
        let response = send_on(stream, request.map_err(io::Error::other)?).await?;
        let message: Message = timeout(TIMEOUT, response.json(MAX_BYTES)).await??;
        Ok(self.learn(message))
    }

    /// Answers a member that was not found at its earlier address, or has not found others.
    pub(super) async fn answer(
        self,
        machine: &MachineId,
        client: IpAddr,
        request: Request<Incoming>,
    ) -> Response<Body> {
        let read = read_json::<Message>(request.into_body(), MAX_BYTES);
        let Ok(Ok(message)) = timeout(TIMEOUT, read).await else {
            return (StatusCode::BAD_REQUEST, "malformed addresses\n").into_response();
        };
        if message.port != 0 {
            let address = join_port(&client.to_string(), message.port);
            self.addresses.saw(machine, &address);
        }
        self.learn(message);
        axum::Json(self.message()).into_response()
    }

    fn message(self) -> Message {
        let published = self.access_list.other_members().into_iter();
        let seen = self.addresses.last_seen().into_iter();
        let leader = self.addresses.leader().borrow().clone();
        Message {
            port: self.port,
            leader: leader.map(|leader| leader.to_string()),
            // the address at which a member was seen overrides its published address
            members: published
                .chain(seen)
                .map(|(id, address)| (id.to_string(), address))
                .collect(),
        }
    }

    fn learn(self, message: Message) -> Option<MachineId> {
        for (id, address) in &message.members {
            if let Ok(machine) = MachineId::parse(id)
                && !self.access_list.is_this_machine(&machine)
            {
                self.addresses.heard(&machine, address);
            }
        }
        message.leader.and_then(|id| MachineId::parse(&id).ok())
    }
}
