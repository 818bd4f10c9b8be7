//! A client for etcd's v3 API that keeps working while servers fail.
//!
//! [`Etcd`] is a connection to one cluster. It wraps [`etcd_client`] and adds what long-running
//! programs need: timeouts, retries and fail-over for every call, [leases](Etcd::keep_alive) that
//! are renewed through outages, [watches](RangeWatch) without gaps, and the [detection of
//! rollbacks](RollbackDetector).
//!
//! # Guarantees
//!
//! **Calls end in time.** Each call is sent to one server. If that server is silent, or its error
//! is not known to concern the request, the call is repeated at the next server, until
//! the timeout of [`Options::request_timeout`] is over.
//! Reads of many records have at least 30 seconds. After an expired token, the time starts again once.
//!
//! **Requests may be executed more than once.** When a connection breaks before the answer arrives,
//! the request is *indeterminate*: etcd may have executed it, or may still execute it later, even
//! after requests that were sent afterwards. The client repeats it all the same. Transactions must
//! therefore be guarded by comparisons, so that a repetition changes nothing, and their callers
//! must recognize their own writes when a comparison fails. [`Etcd::indeterminate_requests`] counts
//! such requests.
//!
//! **Reads are linearizable.** A read returns everything that was committed before it was sent, by
//! any client. No read is served from a server's possibly outdated local state.
//!
//! **Watches have no gaps.** A [`RangeWatch`] first delivers a snapshot of its range and then every
//! change, in order. After a disconnect it continues at the next revision. If etcd has compacted
//! that revision, or was restored to an earlier state, the watch delivers a new snapshot.
//!
//! **Rollbacks are noticed.** etcd promises that its revision never decreases. Restoring a backup
//! or replacing a lost data directory breaks this promise. [`RollbackDetector`] compares every
//! answer with the revision that was known when the request was sent, and after an interruption the
//! raft log of etcd with the one that was known before.
//!
//! **Faults are visible.** [`Etcd::fault`] has the error that keeps a watch, a lease or writes from
//! working. Only [`Etcd::compact`] and [`Etcd::server_statuses`] may need more than rights to keys.

mod backoff;
mod client;
mod compaction;
mod error;
mod lease;
mod list;
mod metrics;
mod options;
mod range;
mod rollback;
mod server;
mod txn;
mod watch;

pub use backoff::{Backoff, random_u64};
pub use client::{Etcd, ServerStatus};
pub use error::{Error, EtcdCause};
pub use etcd_client::Channel;
pub use lease::{LeaseExpired, LeaseInfo};
pub use metrics::OperationStats;
pub use options::Options;
pub use range::Range;
pub use rollback::{MAX_ADVANCE, RollbackDetector};
pub use txn::txn_records;
pub use watch::{KeyChange, RangeUpdate, RangeWatch, WatchHandle};
