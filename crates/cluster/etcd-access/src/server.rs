//! One etcd server: its client, authentication, and the meaning of its errors.

use std::error::Error as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use etcd_client::{
    Client, Error as EtcdError, GetOptions, KvClient, LeaseClient, MaintenanceClient, WatchClient,
};
use tokio::sync::{Mutex, OnceCell};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};

/// The time for etcd to check a password, which is slow by design.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The age from which `suspect_token` replaces a token.
const MIN_TOKEN_AGE: Duration = Duration::from_secs(10);

/// A server, which is connected to when it is first needed.
pub(crate) struct Server {
    client: Client,
    credentials: Option<Credentials>,
    authenticated: OnceCell<()>,
    /// When the token has arrived. Locked while one is requested.
    token_time: Arc<Mutex<Option<Instant>>>,
    is_proxy: AtomicBool,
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
            token_time: Arc::default(),
            is_proxy: AtomicBool::new(false),
        }
    }

    /// Whether the server renews leases in the manner of etcd's gRPC proxy.
    pub(crate) fn is_proxy(&self) -> bool {
        self.is_proxy.load(Ordering::Relaxed)
    }

    pub(crate) fn set_proxy(&self, is_proxy: bool) {
        self.is_proxy.store(is_proxy, Ordering::Relaxed);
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
    /// Returns the ID of the member that has answered.
    pub(crate) async fn read(&self, key: &[u8]) -> Result<u64, EtcdError> {
        let options = GetOptions::new().with_count_only();
        let response = self.kv().get(key, Some(options)).await?;
        Ok(response.header().map_or(0, |header| header.member_id()))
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
        let sent = Instant::now();
        let response = request.await;
        match &response {
            Err(error) if is_token_invalid(error) => self.refresh_token(Some(sent)).await?,
            _ => {}
        }
        response
    }

    /// Gets a new token, if there are credentials. `refused` is when the rejected request was sent:
    /// a token that has arrived since then is kept. With `None`, any token is kept.
    pub(crate) async fn refresh_token(&self, refused: Option<Instant>) -> Result<(), EtcdError> {
        match self.log_in(refused) {
            Some(login) => login.await.map_err(std::io::Error::from)?,
            None => Ok(()),
        }
    }

    /// Gets a new token in the background after a timeout, unless the present one is recent.
    ///
    /// The token may be the cause. A restored etcd does not refuse a token from before the restore,
    /// but blocks the request until its raft log is as long as when the token was issued.
    pub(crate) fn suspect_token(&self) {
        if let Ok(Some(time)) = self.token_time.try_lock().map(|time| *time)
            && time.elapsed() > MIN_TOKEN_AGE
        {
            self.log_in(Some(time));
        }
    }

    /// Starts the login for `refresh_token`; `None` without credentials. Concurrent calls share one
    /// login. It runs as a task, so that it continues when its callers time out.
    fn log_in(&self, refused: Option<Instant>) -> Option<JoinHandle<Result<(), EtcdError>>> {
        let Credentials { username, password } = self.credentials.clone()?;
        let (mut client, token_time) = (self.client.clone(), self.token_time.clone());
        let login = Box::pin(async move {
            let mut token_time = token_time.lock().await;
            // `None` sorts before every time, so a missing token is always requested
            let needs_token = *token_time <= refused;
            if needs_token {
                client.update_user(Some((username, password))).await?;
                *token_time = Some(Instant::now());
            }
            Ok(())
        });
        Some(tokio::spawn(async move {
            timeout(LOGIN_TIMEOUT, login)
                .await
                .map_err(|_| Status::deadline_exceeded("no answer to the login"))?
        }))
    }

    /// Requests the first token. Continues without one if the server does not require
    /// authentication.
    async fn authenticate(&self) -> Result<(), EtcdError> {
        let authenticate = || async {
            match self.refresh_token(None).await {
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
            // etcd's gRPC proxy passes these on without their code
            let is_electing = status.code() == Code::Unknown
                && ["no leader", "leader changed", "request timed out"]
                    .iter()
                    .any(|text| status.message().contains(text));
            // etcd 3.5 sends this as `Unavailable`, and 3.6 as `FailedPrecondition`
            let is_learner = status.message().contains("not supported for learner");
            is_transport_error
                || is_overloaded
                || is_unavailable
                || is_dropped
                || is_electing
                || is_learner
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
pub(crate) fn is_token_expired(error: &EtcdError) -> bool {
    [
        "invalid auth token",
        "auth store is old",
        "revision in header is old",
    ]
    .iter()
    .any(|message| has_message(error, message))
}

/// Whether the token has expired or is missing.
fn is_token_invalid(error: &EtcdError) -> bool {
    is_token_expired(error) || has_message(error, "user name is empty")
}

fn has_message(error: &EtcdError, message: &str) -> bool {
    matches!(error, EtcdError::GRpcStatus(status) if status.message().contains(message))
}
