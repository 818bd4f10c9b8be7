//! The servers among which a client may choose.

use axum::http::header;
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::response::Response;
use etcd_client::{Channel, Client};
use identity::MEMBER_NAME;
use serde_json::json;

use crate::error::Error;
use crate::response;

/// Names each member of the store, if the client has come through cluster DNS. The client then knows
/// which machine has its watch, and renews the watch when it leaves that machine.
///
/// Another client may not be able to resolve these names. It gets only the address that it has used.
pub(crate) async fn list(store: store::Service, request: Parts) -> Result<Response, Error> {
    let host = request.headers.get(header::HOST);
    let used = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let used = used.or_else(|| request.uri.authority().cloned());
    let mut hosts = Vec::from_iter(used.as_ref().map(ToString::to_string));
    if let Some(used) = used.filter(|it| it.host().ends_with(MEMBER_NAME)) {
        let mut client = Client::from_channel(Channel::Custom(store), None).await?;
        let port = used.port_u16().unwrap_or(443);
        let host = |member: &etcd_client::Member| format!("{}.{MEMBER_NAME}:{port}", member.name());
        hosts = Vec::from_iter(client.member_list().await?.members().iter().map(host));
    }
    let members = hosts
        .iter()
        .map(|host| json!({"clientURLs": [format!("https://{host}")]}));
    let members = Vec::from_iter(members);
    Ok(response::json(&json!({"header": {}, "members": members})))
}
