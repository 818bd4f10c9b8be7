//! Carries out the requests of a login for keys and leases.
//!
//! A *login* is the account of an application such as Patroni. It owns a lease if it has the empty
//! key `lease_key(ID)`, which is attached to that lease. The writes of a login take turns on each
//! machine, so that the check of its quota includes the previous write.

use std::sync::Arc;

use etcd_client::{Client, GetOptions, PutOptions};
use serde_json::Value;

use crate::Login;
use crate::error::Error;
use crate::keyspace::Usage;
use crate::limits::MAX_LEASE_SECONDS;
use crate::request::{Binary, Call, Comparison, Op, Range, Relation, Target, Transaction};
use crate::response::{self, header, integer, object};

/// A login with its connection to the store.
pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) login: Arc<Login>,
}

impl Session {
    pub(crate) fn new(client: Client, login: Arc<Login>) -> Self {
        Session { client, login }
    }

    pub(crate) async fn call(mut self, call: Call) -> Result<Value, Error> {
        match call {
            Call::Range(range) => self.range(&range).await,
            Call::Write(op) => self.write(op).await,
            Call::Grant(grant) => self.grant(grant.seconds.0).await,
            Call::KeepAlive(keep_alive) => self.keep_alive(keep_alive.lease.0).await,
        }
    }

    async fn range(&mut self, range: &Range) -> Result<Value, Error> {
        let keyspace = &self.login.keyspace;
        let (key, end) = keyspace.range(&range.key, &range.range_end)?;
        let options = GetOptions::new().with_range(end);
        let found = self.client.get(key, Some(options)).await?;
        let records = found
            .kvs()
            .iter()
            .map(|record| response::record(keyspace, record));
        Ok(object([
            header(found.header()),
            ("kvs", records.collect()),
            ("count", integer(found.count())),
        ]))
    }

    async fn write(&mut self, op: Op) -> Result<Value, Error> {
        let login = self.login.clone();
        let _turn = login.turn_to_write().await?;
        let txn = login.keyspace.txn(guarded(op), &mut self.usage().await?)?;
        let written = self.client.txn(txn).await?;
        // there is no response only if `guarded` has suppressed the write
        let result = written.op_responses().pop().ok_or(Error::OtherLeader)?;
        Ok(response::write(&result, written.header()).1)
    }

    async fn grant(&mut self, seconds: i64) -> Result<Value, Error> {
        if !(1..=MAX_LEASE_SECONDS).contains(&seconds) {
            return Err(Error::LeaseSeconds);
        }
        let login = self.login.clone();
        let _turn = login.turn_to_write().await?;
        // check the quota before the lease exists, with the ID that makes the longest key
        let longest_key = login.keyspace.lease_key(i64::MIN);
        self.usage().await?.add(&longest_key, 0)?;
        let lease = self.client.lease_grant(seconds, None).await?;
        let key = login.keyspace.lease_key(lease.id());
        let options = PutOptions::new().with_lease(lease.id());
        if let Err(error) = self.client.put(key, [], Some(options)).await {
            // if this fails too, the lease expires
            _ = self.client.lease_revoke(lease.id()).await;
            return Err(error.into());
        }
        Ok(object([
            header(lease.header()),
            ("ID", integer(lease.id())),
            ("TTL", integer(lease.ttl())),
        ]))
    }

    /// Renews a lease of this login. The lease of another owner is reported as expired, without a
    /// TTL.
    async fn keep_alive(&mut self, lease: i64) -> Result<Value, Error> {
        let key = self.login.keyspace.lease_key(lease);
        let owned = self.client.get(key, None).await?;
        let seconds = if owned.kvs().is_empty() {
            0
        } else {
            self.renew(lease).await?
        };
        let result = object([
            header(owned.header()),
            ("ID", integer(lease)),
            ("TTL", integer(seconds)),
        ]);
        Ok(object([("result", result)]))
    }

    async fn renew(&mut self, lease: i64) -> Result<i64, Error> {
        // renew twice: opening the stream renews the lease, but `etcd_client` does not return the
        // TTL of that renewal
        let (mut keeper, mut answers) = match self.client.lease_keep_alive(lease).await {
            Err(etcd_client::Error::LeaseKeepAliveError(_)) => return Ok(0),
            opened => opened?,
        };
        keeper.keep_alive().await?;
        Ok(answers.message().await?.ok_or(Error::Unavailable)?.ttl())
    }

    async fn usage(&mut self) -> Result<Usage, Error> {
        let (prefix, options) = (&*self.login.keyspace.prefix, GetOptions::new());
        let found = self.client.get(prefix, Some(options.with_prefix())).await?;
        Ok(Usage::of(found.kvs()))
    }
}

/// Wraps a write in a transaction. The transaction does nothing if the write would replace another
/// leader of the application.
///
/// Patroni before 3.0.3, which Debian 12 has, puts its key `leader` without a comparison when its lease
/// has expired. A former primary would depose its successor, and the commits since then would be lost.
fn guarded(op: Op) -> Transaction {
    match &op {
        Op::Put(put) if put.lease.0 != 0 && put.key.0.ends_with(b"/leader") => Transaction {
            // The write is in the failure branch: "has another value" is false both if the key has
            // the same value and if it is missing.
            compare: vec![Comparison {
                key: Binary(put.key.0.clone()),
                target: Target::Value,
                result: Relation::NotEqual,
                value: Binary(put.value.0.clone()),
                ..Comparison::default()
            }],
            success: Vec::new(),
            failure: vec![op],
        },
        _ => Transaction {
            success: vec![op],
            ..Transaction::default()
        },
    }
}
