//! How a connection between two members begins: each makes sure that the other one is no copy.
//!
//! Members agree on [`PROTOCOL`] in the TLS handshake. Then both send a [`Greeting`], decide whether
//! they [admit](super::instances) the other side, and send their [`Verdict`]. HTTP/2 follows. Each
//! message is JSON after its length in two bytes.
//!
//! A *copy* is a clone of a member's machine, with the same certificate. The two differ in their
//! *instance*, the random ID of each fleetd process.

use std::io;

use model::Protocols;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::rustls::CommonState;

/// The name of the protocol in the TLS handshake (ALPN).
pub(super) const PROTOCOL: &[u8] = b"flotilla-member/1";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Greeting {
    pub(super) instance: String,
    /// The port on which the sender accepts members.
    pub(super) port: u16,
    /// Whether the sender is kept out, and only reports itself.
    pub(super) is_copy: bool,
    /// The protocols that the sender supports. Release 1.7.0 sends none.
    pub(super) protocols: Option<Protocols>,
}

impl Greeting {
    /// Whether the sender works with this release. If not, it takes no part in the store either.
    pub(super) fn is_compatible(&self) -> bool {
        self.protocols
            .is_none_or(|protocols| protocols.overlap(Protocols::SUPPORTED))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Verdict {
    /// The address of the member of which the receiver is a copy; none if it is admitted.
    pub(super) original: Option<String>,
}

/// Whether the two sides of a connection have agreed on [`PROTOCOL`].
pub(super) fn is_expected(session: &CommonState) -> bool {
    session.alpn_protocol() == Some(PROTOCOL)
}

pub(super) async fn send(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &impl Serialize,
) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    let length = u16::try_from(json.len()).map_err(io::Error::other)?;
    let bytes = [&length.to_be_bytes()[..], &json].concat();
    stream.write_all(&bytes).await?;
    stream.flush().await
}

pub(super) async fn receive<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<T> {
    let mut json = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut json).await?;
    Ok(serde_json::from_slice(&json)?)
}

#[cfg(test)]
mod tests {
    use super::Greeting;

    #[test]
    fn only_a_member_that_names_other_protocols_is_refused() {
        let is_compatible = |more: &str| {
            let json = format!(r#"{{"instance":"a","port":7443,"isCopy":false{more}}}"#);
            serde_json::from_str::<Greeting>(&json).is_ok_and(|it| it.is_compatible())
        };
        assert!(is_compatible(""));
        assert!(is_compatible(r#","protocols":[1,99]"#));
        assert!(!is_compatible(r#","protocols":[98,99]"#));
    }
}
