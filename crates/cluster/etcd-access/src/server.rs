//! One etcd server: its client, authentication, and the meaning of its errors.

use std::error::Error as _;

use etcd_client::{
    Client, Error as EtcdError, GetOptions, KvClient, LeaseClient, MaintenanceClient, WatchClient,
};
use tokio::sync::OnceCell;
use tonic::Code;

/// A server, which is connected to when it is first needed.
pub(crate) struct Server {
    client: Client,
    credentials: Option<Credentials>,
    authenticated: OnceCell<()>,
}

/// An etcd user.
#[derive(Debug, Clone)]
pub(crate) struct Credentials {
    pub(crate) username: String,
    pub(crate) password: String,
}

impl Server {
    /// Uses `client` for one server. `credentials` are needed if etcd requires authentication.
    pub(crate) fn new(client: Client, credentials: Option<Credentials>) -> Self {
        Server {
            client,
            credentials,
            authenticated: OnceCell::new(),
        }
    }

    /// Returns a client for reads and transactions, with answers of any size.
    pub(crate) fn kv(&self) -> KvClient {
        self.client
            .kv_client()
            .max_decoding_message_size(usize::MAX)
    }

    /// Returns a client for leases.
    pub(crate) fn lease(&self) -> LeaseClient {
        self.client.lease_client()
    }

    /// Returns a client for the state of the server itself.
    pub(crate) fn maintenance(&self) -> MaintenanceClient {
        self.client.maintenance_client()
    }

    /// Reads a key, so that the server has applied everything that was committed before.
    pub(crate) async fn read(&self, key: &[u8]) -> Result<(), EtcdError> {
        let options = GetOptions::new().with_count_only();
        self.kv().get(key, Some(options)).await.map(drop)
    }

    /// Returns a client for watches, with responses of any size.
    pub(crate) fn watch(&self) -> WatchClient {
        self.client
            .watch_client()
            .max_decoding_message_size(usize::MAX)
    }

    /// Makes a request, after authentication if that is needed. If the token has expired, the
    /// request fails with a transient error, and the next one uses a new token.
    pub(crate) async fn call<T>(
        &self,
        request: impl Future<Output = Result<T, EtcdError>>,
    ) -> Result<T, EtcdError> {
        if self.credentials.is_some() && !self.authenticated.initialized() {
            Box::pin(self.authenticate()).await?;
        }
        let response = request.await;
        match &response {
            Err(error) if is_token_invalid(error) => Box::pin(self.refresh_token()).await?,
            _ => {}
        }
        response
    }

    /// Requests a new token, if there are credentials.
    pub(crate) async fn refresh_token(&self) -> Result<(), EtcdError> {
        let Some(Credentials { username, password }) = self.credentials.clone() else {
            return Ok(());
        };
        let mut client = self.client.clone();
        client.update_user(Some((username, password))).await
    }

    /// Requests the first token. Continues without one if the server does not require
    /// authentication.
    async fn authenticate(&self) -> Result<(), EtcdError> {
        let authenticate = || async {
            match self.refresh_token().await {
                Err(error) if has_message(&error, "authentication is not enabled") => {
                    tracing::warn!(
                        "an etcd user is configured, but etcd does not require authentication"
                    );
                    Ok(())
                }
                result => result,
            }
        };
        self.authenticated
            .get_or_try_init(authenticate)
            .await
            .map(drop)
    }

    /// Whether a further attempt may succeed, perhaps at another server or with a new token.
    pub(crate) fn is_transient(&self, error: &EtcdError) -> bool {
        is_transient(error) || (self.credentials.is_some() && is_token_invalid(error))
    }
}

/// Whether the connection failed, or the server is unavailable for the moment.
pub(crate) fn is_transient(error: &EtcdError) -> bool {
    match error {
        EtcdError::TransportError(_) | EtcdError::IoError(_) => true,
        EtcdError::GRpcStatus(status) => {
            // a status that a server sent has no source; one that the transport made has
            let is_transport_error = status.source().is_some();
            let is_overloaded = status.message().contains("too many requests");
            let is_unavailable = matches!(
                status.code(),
                Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded
            );
            // while another server becomes the leader; nothing was written
            let is_dropped = status.message().contains("raft proposal dropped");
            is_transport_error || is_overloaded || is_unavailable || is_dropped
        }
        _ => false,
    }
}

/// Whether the server speaks no v3 API. Servers with HTTP/1 only, such as etcd 2, answer in text
/// where HTTP/2 expects a frame.
pub(crate) fn is_not_v3(error: &EtcdError) -> bool {
    let EtcdError::GRpcStatus(status) = error else {
        return false;
    };
    let mut causes = std::iter::successors(status.source(), |cause| (*cause).source());
    status.code() == Code::Unimplemented
        || causes.any(|cause| cause.to_string().contains("frame with invalid size"))
}

/// Whether the server rejects the token: it expired, the server restarted, or users were changed.
fn is_token_invalid(error: &EtcdError) -> bool {
    [
        "invalid auth token",
        "auth store is old",
        "user name is empty",
    ]
    .iter()
    .any(|message| has_message(error, message))
}

fn has_message(error: &EtcdError, message: &str) -> bool {
    matches!(error, EtcdError::GRpcStatus(status) if status.message().contains(message))
}
