//! Calls with timeouts, retries and fail-over.
//!
//! The client also looks for a *rollback*: etcd was restored from a backup, or has lost its data. A
//! linearizable answer shows a rollback if its revision is below one that was known before the
//! request.

pub(crate) mod health;
mod server_status;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use etcd_client::{
    Client, Error as EtcdError, GetOptions, GetResponse, ResponseHeader, Txn, TxnResponse,
};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use self::health::Health;
use self::server_status::KnownLog;
use crate::backoff::{Backoff, random_u64};
use crate::metrics::Metrics;
use crate::rollback::RollbackDetector;
use crate::server::{Server, is_not_v3};
use crate::{Channel, Error, EtcdCause, OperationStats, Options, Range};

pub use server_status::ServerStatus;

/// The least time for a read of many records.
const MIN_RANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest time for one attempt, also without a limit for the whole call: a server that is silent
/// for longer must not keep the client from the others.
const MAX_ATTEMPT: Duration = Duration::from_secs(10);
/// After this time without any answer, the next one wakes all callers that wait to retry.
const OUTAGE: Duration = Duration::from_secs(1);

/// A connection to an etcd cluster of one or more servers.
///
/// All calls go to one server as long as it answers, then to the next.
pub struct Etcd {
    servers: Vec<Server>,
    /// Counts fail-overs. The current server is `turn` modulo the number of servers.
    turn: AtomicUsize,
    timeouts: Timeouts,
    last_contact: Mutex<Option<Instant>>,
    indeterminate_requests: AtomicU64,
    /// Notified when etcd answers again after an outage.
    recovered: Notify,
    metrics: Metrics,
    pub(crate) watched_records: AtomicU64,
    /// The ranges of the open watches.
    watched_ranges: parking_lot::Mutex<Vec<Weak<Range>>>,
    rollback_detector: RollbackDetector,
    /// The known progress of etcd's raft log, which reveals a restore even if the revision has
    /// risen.
    known_log: KnownLog,
    is_external: bool,
    pub(crate) health: Health,
}

#[derive(Debug, Clone, Copy)]
struct Timeouts {
    /// For a call with all its attempts.
    call: Duration,
    /// For one attempt.
    attempt: Duration,
}

async fn server_at(channel: Channel) -> Result<Server, Error> {
    let client = Client::from_channel(channel, None)
        .await
        .map_err(|source| Error::etcd("connecting to the store", source))?;
    Ok(Server::new(client, None))
}

impl Etcd {
    /// Prepares connections to the servers in `options`. Each is connected to when it is first
    /// needed, so that an unreachable server shows in the first call.
    ///
    /// # Errors
    /// Fails if the options are invalid or a certificate cannot be read.
    #[boxed::future]
    pub async fn connect(options: &Options) -> Result<Self, Error> {
        let etcd = Etcd::new(options.servers().await?, options.request_timeout);
        Ok(Etcd {
            is_external: true,
            ..etcd
        })
    }

    /// Uses an existing channel to a single server, such as one in the same process.
    ///
    /// # Errors
    /// None are known: nothing is sent yet.
    #[boxed::future]
    pub async fn from_channel(channel: Channel, request_timeout: Duration) -> Result<Self, Error> {
        Ok(Etcd::new(vec![server_at(channel).await?], request_timeout))
    }

    /// Uses existing channels to servers in other processes. There must be at least one.
    ///
    /// # Errors
    /// None are known: nothing is sent yet.
    #[boxed::future]
    pub async fn from_channels(
        channels: Vec<Channel>,
        request_timeout: Duration,
    ) -> Result<Self, Error> {
        let mut servers = Vec::new();
        for channel in channels {
            servers.push(server_at(channel).await?);
        }
        Ok(Etcd {
            is_external: true,
            ..Etcd::new(servers, request_timeout)
        })
    }

    /// `servers` must not be empty.
    pub(crate) fn new(servers: Vec<Server>, timeout: Duration) -> Self {
        // leave half of the time for a second server
        let attempt = if servers.len() > 1 {
            timeout / 2
        } else {
            timeout
        };
        let attempt = attempt.min(MAX_ATTEMPT);
        // distribute the clients over the servers
        let turn = AtomicUsize::new(random_u64() as usize % servers.len().max(1));
        Etcd {
            servers,
            turn,
            timeouts: Timeouts {
                call: timeout,
                attempt,
            },
            last_contact: Mutex::new(None),
            indeterminate_requests: AtomicU64::new(0),
            recovered: Notify::new(),
            metrics: Metrics::default(),
            watched_records: AtomicU64::new(0),
            watched_ranges: Default::default(),
            rollback_detector: RollbackDetector::default(),
            known_log: KnownLog::default(),
            is_external: false,
            health: Health::default(),
        }
    }

    /// Returns the time since etcd last answered any request. `None` if it never did.
    pub fn last_contact(&self) -> Option<Duration> {
        self.last_contact.lock().map(|time| time.elapsed())
    }

    /// Returns how many requests were sent whose outcome is unknown. etcd may still execute them,
    /// even after later requests.
    pub fn indeterminate_requests(&self) -> u64 {
        self.indeterminate_requests.load(Ordering::Relaxed)
    }

    /// Returns statistics of all calls, by operation. Watches and lease renewals are not included.
    pub fn operations(&self) -> BTreeMap<&'static str, OperationStats> {
        self.metrics.snapshot()
    }

    /// Returns how many records all watches have delivered, including their snapshots.
    pub fn watched_records(&self) -> u64 {
        self.watched_records.load(Ordering::Relaxed)
    }

    /// Returns the range of each open watch.
    pub fn watched_ranges(&self) -> Vec<Arc<Range>> {
        self.watched_ranges
            .lock()
            .iter()
            .filter_map(Weak::upgrade)
            .collect()
    }

    /// Counts a range as watched for as long as the result exists.
    pub(crate) fn note_watch(&self, range: Range) -> Arc<Range> {
        let (range, mut ranges) = (Arc::new(range), self.watched_ranges.lock());
        ranges.retain(|range| range.strong_count() > 0);
        ranges.push(Arc::downgrade(&range));
        range
    }

    /// Whether the servers are processes of their own, which may be restored from a backup.
    pub fn is_external(&self) -> bool {
        self.is_external
    }

    pub(crate) fn servers(&self) -> &[Server] {
        &self.servers
    }

    pub(crate) fn known_log(&self) -> &KnownLog {
        &self.known_log
    }

    /// Returns the detector that observes the revisions of all answers.
    pub fn rollback_detector(&self) -> &RollbackDetector {
        &self.rollback_detector
    }

    /// Waits before the next attempt: until the backoff's delay is over, or etcd answers another
    /// call after an outage.
    pub async fn back_off(&self, backoff: &mut Backoff) {
        tokio::select! {
            () = backoff.wait() => {}
            () = self.recovered.notified() => {}
        }
    }

    /// Executes a transaction. It may be executed more than once; see the [crate's
    /// documentation](crate).
    ///
    /// # Errors
    /// Fails if etcd refuses the transaction or does not answer in time.
    #[boxed::future]
    pub async fn txn(&self, operation: &'static str, txn: Txn) -> Result<TxnResponse, Error> {
        let result = self.txn_with_timeouts(operation, self.timeouts, txn).await;
        self.health
            .note_transaction(operation, result.as_ref().err());
        result
    }

    /// Executes a transaction that only reads, and may return many records.
    ///
    /// # Errors
    /// Fails if etcd refuses the transaction or does not answer in time.
    #[boxed::future]
    pub async fn read_txn(&self, operation: &'static str, txn: Txn) -> Result<TxnResponse, Error> {
        self.txn_with_timeouts(operation, self.timeouts.for_ranges(), txn)
            .await
    }

    /// Reads one record.
    ///
    /// # Errors
    /// Fails if etcd refuses the request or does not answer in time.
    #[boxed::future]
    pub async fn get(&self, operation: &'static str, key: String) -> Result<GetResponse, Error> {
        let response = self.call(operation, self.timeouts, |server| {
            let (mut kv, key) = (server.kv(), key.clone());
            async move { kv.get(key, None).await }
        });
        self.check_revision(response, GetResponse::header).await
    }

    /// Reads a range, which may contain many records.
    ///
    /// # Errors
    /// Fails if etcd refuses the request or does not answer in time.
    #[boxed::future]
    pub async fn range(
        &self,
        operation: &'static str,
        range: &Range,
        options: GetOptions,
    ) -> Result<GetResponse, Error> {
        let response = self.range_unchecked(operation, range, options);
        self.check_revision(response, GetResponse::header).await
    }

    /// Like [`range`](Self::range), for a serializable read: its revision may be old without a
    /// rollback.
    ///
    /// # Errors
    /// Fails if etcd refuses the request or does not answer in time.
    #[boxed::future]
    pub async fn range_unchecked(
        &self,
        operation: &'static str,
        range: &Range,
        options: GetOptions,
    ) -> Result<GetResponse, Error> {
        let options = options.with_range(range.end.clone());
        let response = self.call(operation, self.timeouts.for_ranges(), |server| {
            let (mut kv, start, options) = (server.kv(), range.start.clone(), options.clone());
            async move { kv.get(start, Some(options)).await }
        });
        response.await
    }

    async fn txn_with_timeouts(
        &self,
        operation: &'static str,
        timeouts: Timeouts,
        txn: Txn,
    ) -> Result<TxnResponse, Error> {
        let response = self.call(operation, timeouts, |server| {
            let (mut kv, txn) = (server.kv(), txn.clone());
            async move { kv.txn(txn).await }
        });
        self.check_revision(response, TxnResponse::header).await
    }

    /// Reports the revision of a linearizable answer to the rollback detector.
    async fn check_revision<T>(
        &self,
        call: impl Future<Output = Result<T, Error>>,
        header: impl Fn(&T) -> Option<&ResponseHeader>,
    ) -> Result<T, Error> {
        let revision_before = self.rollback_detector.revision();
        let response = call.await?;
        if let Some(header) = header(&response) {
            self.rollback_detector
                .check_response(revision_before, header.revision());
        }
        Ok(response)
    }

    /// Makes a call with the usual timeouts.
    pub(crate) async fn call_default<T, F: Future<Output = Result<T, EtcdError>>>(
        &self,
        operation: &'static str,
        request: impl Fn(&Server) -> F,
    ) -> Result<T, Error> {
        self.call(operation, self.timeouts, request).await
    }

    async fn call<T, F: Future<Output = Result<T, EtcdError>>>(
        &self,
        operation: &'static str,
        timeouts: Timeouts,
        request: impl Fn(&Server) -> F,
    ) -> Result<T, Error> {
        let start = Instant::now();
        let cancellation = CountIfDropped(&self.indeterminate_requests);
        let result = self.attempts(operation, timeouts, request).await;
        // disarm the guard: the call was not cancelled, and `attempts` has counted its own failures
        std::mem::forget(cancellation);
        self.metrics
            .record(operation, start.elapsed(), result.is_err());
        if result.is_err() {
            self.health.suspect();
        }
        result
    }

    /// Repeats a request until it succeeds, fails permanently, or the timeout is over. After an error that
    /// is neither transient nor known to concern the request, each other server gets one attempt.
    async fn attempts<T, F: Future<Output = Result<T, EtcdError>>>(
        &self,
        operation: &'static str,
        timeouts: Timeouts,
        request: impl Fn(&Server) -> F,
    ) -> Result<T, Error> {
        let mut deadline = Instant::now() + timeouts.call;
        let mut has_new_token = false;
        let mut backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));
        let mut previous_error = None;
        let mut refusals = BTreeSet::new();
        loop {
            let (turn, server) = self.current_server();
            let attempt_deadline = deadline.min(Instant::now() + timeouts.attempt);
            // boxed: the client's futures are large, and would become part of every caller's
            let attempt = server.call(Box::pin(request(server)));
            let error = match timeout_at(attempt_deadline, attempt).await {
                Ok(Ok(response)) => {
                    self.record_contact();
                    return Ok(response);
                }
                Ok(Err(source)) => {
                    let (error, is_transient) = if is_not_v3(&source) {
                        let source = EtcdCause(source);
                        (Error::NotV3 { operation, source }, false)
                    } else {
                        let is_transient = server.is_transient(&source);
                        (Error::etcd(operation, source), is_transient)
                    };
                    if !is_transient {
                        let is_repeated = !refusals.insert(turn % self.servers.len());
                        if error.concerns_request()
                            || is_repeated
                            || refusals.len() == self.servers.len()
                        {
                            return Err(error);
                        }
                    }
                    // `Server::call` has replaced the expired token. Retry without a fail-over, and
                    // restart the timeout once, because the login has used some of it.
                    if error.is_token_expired() && !has_new_token {
                        has_new_token = true;
                        deadline = Instant::now() + timeouts.call;
                        continue;
                    }
                    error
                }
                // the deadline of the whole call has cut this attempt short, so report the error of
                // the previous attempt if there was one
                Err(_) if attempt_deadline == deadline => previous_error
                    .take()
                    .unwrap_or(Error::TimedOut { operation }),
                Err(_) => Error::TimedOut { operation },
            };
            self.indeterminate_requests.fetch_add(1, Ordering::Relaxed);
            if matches!(error, Error::TimedOut { .. }) {
                server.suspect_token();
            }
            self.fail_over(turn);
            let delay = backoff.next_delay();
            if Instant::now() + delay >= deadline {
                return Err(error);
            }
            tracing::debug!(error = &error as &dyn std::error::Error, "retrying");
            previous_error = Some(error);
            tokio::time::sleep(delay).await;
        }
    }

    /// Returns the server that requests are currently sent to, and its turn for
    /// [`fail_over`](Self::fail_over).
    pub(crate) fn current_server(&self) -> (usize, &Server) {
        let turn = self.turn.load(Ordering::Relaxed);
        (turn, &self.servers[turn % self.servers.len()])
    }

    /// Switches to the next server, unless another caller has done so since `turn`.
    pub(crate) fn fail_over(&self, turn: usize) {
        let next = turn.wrapping_add(1);
        // on failure another caller has switched already
        let _ = self
            .turn
            .compare_exchange(turn, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Returns the timeout of one attempt.
    pub(crate) fn attempt_timeout(&self) -> Duration {
        self.timeouts.attempt
    }

    /// Records that etcd has just answered.
    pub(crate) fn record_contact(&self) {
        let previous = self.last_contact.lock().replace(Instant::now());
        if previous.is_none_or(|time| time.elapsed() > OUTAGE) {
            self.recovered.notify_waiters();
        }
    }
}

/// Counts a call as indeterminate if its future is dropped before the answer arrives.
struct CountIfDropped<'a>(&'a AtomicU64);

impl Drop for CountIfDropped<'_> {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl Timeouts {
    /// Extends the timeouts for requests that may return many records.
    fn for_ranges(self) -> Self {
        Timeouts {
            call: self.call.max(MIN_RANGE_TIMEOUT),
            attempt: self.attempt.max(MIN_RANGE_TIMEOUT),
        }
    }
}
