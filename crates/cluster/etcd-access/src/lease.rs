//! Leases: etcd deletes their keys when they are not renewed.

use std::convert::Infallible;
use std::time::Duration;

use etcd_client::{Error as EtcdError, LeaseKeepAliveStream, LeaseKeeper, LeaseTimeToLiveOptions};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use crate::error::attempt;
use crate::server::Server;
use crate::{Backoff, Error, Etcd};

const RENEWING: &str = "renewing a lease";

/// etcd's gRPC proxy passes the first renewal of a stream on within this time. It answers further ones
/// only after each third of the lease's time, so each renewal needs a new stream there.
const PROXY_DELAY: Duration = Duration::from_millis(500);

/// What etcd knows about a lease.
#[derive(Debug, Clone)]
pub struct LeaseInfo {
    /// Remaining seconds, rounded down; negative if the lease does not exist.
    pub remaining: i64,
    /// Seconds for which the lease is granted at each renewal.
    pub granted: i64,
    /// Keys that are attached to the lease, if they were asked for.
    pub keys: Vec<Vec<u8>>,
}

/// The lease does not exist any more, and its keys are deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseExpired;

impl LeaseInfo {
    /// Describes a lease that does not exist.
    pub fn expired() -> Self {
        LeaseInfo {
            remaining: -1,
            granted: 0,
            keys: Vec::new(),
        }
    }

    /// Whether the lease does not exist.
    pub fn is_expired(&self) -> bool {
        self.remaining < 0
    }

    /// Whether less than a third of the time remains: at least one renewal has been missed.
    pub fn is_expiring(&self) -> bool {
        // add a second, because `remaining` is rounded down
        self.is_expired() || (self.remaining + 1) * 3 <= self.granted
    }

    /// Whether less than half of the time remains. [`Etcd::keep_alive`] renews a lease after a
    /// quarter of its time.
    pub fn is_overdue(&self) -> bool {
        (self.remaining + 1) * 2 <= self.granted
    }

    /// For how long after the request the lease cannot be overdue, even without a renewal.
    pub fn time_until_overdue(&self) -> Duration {
        let seconds = u64::try_from(self.remaining - self.granted / 2);
        Duration::from_secs(seconds.unwrap_or(0))
    }
}

impl Etcd {
    /// Grants a lease for `seconds`. Returns its id, and the seconds that etcd granted: at least
    /// its own minimum.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn grant_lease(&self, seconds: i64) -> Result<(i64, i64), Error> {
        let granted = self.call_default("granting a lease", |server| {
            let mut client = server.lease();
            async move { client.grant(seconds, None).await }
        });
        let lease = granted.await?;
        Ok((lease.id(), lease.ttl()))
    }

    /// Renews a lease once. Returns false if it does not exist.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn renew_lease(&self, lease: i64) -> Result<bool, Error> {
        let renewed = self.call_default(RENEWING, |server| {
            let mut client = server.lease();
            async move {
                match client.keep_alive(lease).await {
                    Ok(_) => Ok(true),
                    Err(EtcdError::LeaseKeepAliveError(_)) => Ok(false),
                    Err(error) => Err(error),
                }
            }
        });
        renewed.await
    }

    /// Revokes a lease, which deletes its keys. Succeeds if the lease does not exist.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn revoke_lease(&self, lease: i64) -> Result<(), Error> {
        let revoked = self.call_default("revoking a lease", |server| {
            let mut client = server.lease();
            async move { client.revoke(lease).await }
        });
        match revoked.await {
            Err(error) if !error.is_lease_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    /// Reads the state of a lease, without its keys.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn lease_info(&self, lease: i64) -> Result<LeaseInfo, Error> {
        self.read_lease(lease, LeaseTimeToLiveOptions::new()).await
    }

    /// Reads the state of a lease with its keys.
    ///
    /// # Errors
    /// Fails if etcd does not answer in time.
    #[boxed::future]
    pub async fn lease_with_keys(&self, lease: i64) -> Result<LeaseInfo, Error> {
        let options = LeaseTimeToLiveOptions::new().with_keys();
        self.read_lease(lease, options).await
    }

    async fn read_lease(
        &self,
        lease: i64,
        options: LeaseTimeToLiveOptions,
    ) -> Result<LeaseInfo, Error> {
        let info = self.call_default("reading a lease", |server| {
            let (mut client, options) = (server.lease(), options.clone());
            async move { client.time_to_live(lease, Some(options)).await }
        });
        let info = info.await?;
        Ok(LeaseInfo {
            remaining: info.ttl(),
            granted: info.granted_ttl(),
            keys: info.keys().to_vec(),
        })
    }

    /// Renews a lease every quarter of its `ttl`, through any outage, until etcd answers that it does
    /// not exist.
    ///
    /// `renewed` receives the time at which each successful renewal was requested: the lease cannot
    /// expire before `ttl` after it. Dropping the future only ends the renewals.
    #[boxed::future]
    pub async fn keep_alive(
        &self,
        lease: i64,
        ttl: Duration,
        renewed: &watch::Sender<Instant>,
    ) -> LeaseExpired {
        let interval = ttl / 4;
        let mut backoff = Backoff::new(interval / 32, interval / 2);
        loop {
            let (turn, server) = self.current_server();
            let previous = *renewed.borrow();
            let Err(error) = self.renew_at(server, lease, interval, renewed).await;
            let has_renewed = *renewed.borrow() != previous;
            if has_renewed {
                backoff.reset();
            }
            if has_renewed && error.is_token_expired() {
                continue;
            }
            self.fail_over(turn);
            self.health.note_failure(&self.health.renewals, &error);
            // Ask whether the lease has expired. Wait only one interval, because the usual timeout
            // of a call may be longer than the lease.
            match timeout(interval, self.lease_info(lease)).await {
                Ok(Ok(info)) if info.is_expired() => return LeaseExpired,
                Ok(Ok(_)) => tracing::debug!("the lease still exists"),
                Ok(Err(error)) => tracing::debug!(%error, "cannot read the lease"),
                Err(_) => tracing::debug!("cannot read the lease in time"),
            }
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot renew the machine's lease, retrying"
            );
            self.back_off(&mut backoff).await;
        }
    }

    /// Renews a lease at one server until that fails.
    async fn renew_at(
        &self,
        server: &Server,
        lease: i64,
        interval: Duration,
        renewed: &watch::Sender<Instant>,
    ) -> Result<Infallible, Error> {
        let mut stream = None;
        loop {
            let (requested, is_new) = (Instant::now(), stream.is_none());
            if let Some((keeper, responses)) = &mut stream {
                let limit = self.renewal_limit(interval, Duration::ZERO);
                let revision =
                    attempt(RENEWING, limit, server.call(renew_once(keeper, responses))).await?;
                self.rollback_detector().observe(revision);
            } else {
                let (mut client, limit) =
                    (server.lease(), self.renewal_limit(interval, PROXY_DELAY));
                // Opening the stream renews the lease. Boxed: the client's future has 20 kB.
                let opening = Box::pin(client.keep_alive(lease));
                stream = Some(attempt(RENEWING, limit, server.call(opening)).await?);
            }
            renewed.send_replace(requested);
            self.record_contact();
            self.health.renewals.succeed();
            // Detect a proxy with a second renewal on the new stream: etcd answers it at once, but
            // a proxy does not (see `PROXY_DELAY`). Keep the stream only if that renewal succeeds.
            if is_new
                && self.is_external()
                && let Some((keeper, responses)) = &mut stream
            {
                let second =
                    timeout(PROXY_DELAY.min(interval) / 2, renew_once(keeper, responses)).await;
                server.set_proxy(second.is_err());
                stream = stream.filter(|_| matches!(second, Ok(Ok(_))));
            }
            // a slow answer does not delay the next renewal
            sleep_until(requested + interval).await;
        }
    }

    /// Returns the time limit of one renewal.
    ///
    /// For an external etcd, it is the timeout of an attempt plus the `delay` of a proxy, but at
    /// most `interval`, so that another server can be tried before the lease expires. The embedded
    /// store gets longer: it is the only server, and repeats a renewal by itself.
    fn renewal_limit(&self, interval: Duration, delay: Duration) -> Duration {
        if self.is_external() {
            (self.attempt_timeout() + delay).min(interval)
        } else {
            interval * 2
        }
    }
}

/// Renews a lease on an open stream. Returns the server's revision.
async fn renew_once(
    keeper: &mut LeaseKeeper,
    responses: &mut LeaseKeepAliveStream,
) -> Result<i64, EtcdError> {
    let failed = |reason: &str| EtcdError::LeaseKeepAliveError(reason.to_owned());
    keeper.keep_alive().await?;
    match responses.message().await? {
        Some(response) if response.ttl() > 0 => {
            Ok(response.header().map_or(0, |header| header.revision()))
        }
        Some(_) => Err(failed("lease not found")),
        None => Err(failed("the stream ended")),
    }
}
