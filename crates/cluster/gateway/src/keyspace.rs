//! Where the keys of a login are in the store, and which writes are admitted.
//!
//! | key below [`key_prefix`] | content |
//! |---|---|
//! | `key/<key>` | what the application has written as `<key>` |
//! | `lease/<ID>` | nothing; it is attached to the lease, and shows that the login has granted it |
//!
//! A *login* is the account of an application such as Patroni. It sees only its own keys and
//! leases, and has a quota for them.

use std::collections::BTreeMap;

use etcd_client::{Compare, CompareOp, DeleteOptions, KeyValue, PutOptions, Txn, TxnOp};

use crate::error::Error;
use crate::limits::QUOTA_BYTES;
use crate::request::{Binary, Comparison, Op, Put, Relation, Target, Transaction};

/// What the store needs for a key or a lease, apart from its text.
const OVERHEAD_BYTES: usize = 256;

/// The beginning of all keys of a login in the store.
pub fn key_prefix(login: &str) -> String {
    format!("{}{login}/", store::VOLATILE_PREFIX)
}

/// The part of the store that a login has.
#[derive(Debug)]
pub(crate) struct Keyspace {
    pub(crate) prefix: String,
    /// The beginning of the application's keys.
    keys: Vec<u8>,
}

impl Keyspace {
    pub(crate) fn new(login: &str) -> Self {
        let prefix = key_prefix(login);
        let keys = format!("{prefix}key/").into_bytes();
        Keyspace { prefix, keys }
    }

    fn key(&self, key: &Binary) -> Result<Vec<u8>, Error> {
        if key.0.is_empty() {
            return Err(Error::EmptyKey);
        }
        Ok([&self.keys[..], &key.0].concat())
    }

    /// Returns the first key of a range in the store, and the key after its last.
    pub(crate) fn range(&self, key: &Binary, end: &Binary) -> Result<(Vec<u8>, Vec<u8>), Error> {
        let key = self.key(key)?;
        let end = match end.0[..] {
            // no end means this key alone
            [] => [&key[..], &[0]].concat(),
            // etcd's notation for "all further keys": end at `key0`, the first key after the prefix
            // `key/`
            [0] => format!("{}key0", self.prefix).into_bytes(),
            _ => self.key(end)?,
        };
        Ok((key, end))
    }

    /// The key as the application knows it.
    pub(crate) fn visible<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        key.strip_prefix(&self.keys[..]).unwrap_or_default()
    }

    pub(crate) fn lease_key(&self, lease: i64) -> Vec<u8> {
        format!("{}lease/{lease}", self.prefix).into_bytes()
    }

    /// Translates the application's transaction to the keys of the store. Adds the writes of both
    /// branches to `usage`, because either may run.
    pub(crate) fn txn(&self, txn: Transaction, usage: &mut Usage) -> Result<Txn, Error> {
        let compares = txn
            .compare
            .into_iter()
            .map(|comparison| self.compare(comparison));
        let compares: Vec<_> = compares.collect::<Result<_, _>>()?;
        let mut branch = |ops: Vec<Op>| -> Result<Vec<TxnOp>, Error> {
            ops.into_iter().map(|op| self.op(op, usage)).collect()
        };
        let (success, failure) = (branch(txn.success)?, branch(txn.failure)?);
        Ok(Txn::new().when(compares).and_then(success).or_else(failure))
    }

    fn op(&self, op: Op, usage: &mut Usage) -> Result<TxnOp, Error> {
        match op {
            Op::Put(Put { key, value, lease }) => {
                // report the lease of a machine or another login as missing, so that this login can
                // neither use nor detect it
                if lease.0 != 0 && !usage.sizes.contains_key(&self.lease_key(lease.0)) {
                    return Err(Error::LeaseNotFound);
                }
                let key = self.key(&key)?;
                usage.add(&key, value.0.len())?;
                let options = PutOptions::new().with_lease(lease.0);
                Ok(TxnOp::put(key, value.0, Some(options)))
            }
            Op::Delete(delete) => {
                let (key, end) = self.range(&delete.key, &delete.range_end)?;
                let options = DeleteOptions::new().with_range(end);
                Ok(TxnOp::delete(key, Some(options)))
            }
            Op::Txn(nested) => Ok(TxnOp::txn(self.txn(nested, usage)?)),
        }
    }

    fn compare(&self, comparison: Comparison) -> Result<Compare, Error> {
        let key = self.key(&comparison.key)?;
        let op = match comparison.result {
            Relation::Equal => CompareOp::Equal,
            Relation::NotEqual => CompareOp::NotEqual,
            Relation::Greater => CompareOp::Greater,
            Relation::Less => CompareOp::Less,
        };
        Ok(match comparison.target {
            Target::Version => Compare::version(key, op, comparison.version.0),
            Target::Create => Compare::create_revision(key, op, comparison.create_revision.0),
            Target::Mod => Compare::mod_revision(key, op, comparison.mod_revision.0),
            Target::Value => Compare::value(key, op, comparison.value.0),
            Target::Lease => Compare::lease(key, op, comparison.lease.0),
        })
    }
}

/// The space that a login uses.
pub(crate) struct Usage {
    /// By the key in the store.
    sizes: BTreeMap<Vec<u8>, usize>,
    total: usize,
}

impl Usage {
    /// Counts all records below [`Keyspace::prefix`].
    pub(crate) fn of(records: &[KeyValue]) -> Self {
        let entry = |record: &KeyValue| {
            (
                record.key().to_vec(),
                size(record.key(), record.value().len()),
            )
        };
        let sizes = BTreeMap::from_iter(records.iter().map(entry));
        let total = sizes.values().sum();
        Usage { sizes, total }
    }

    /// Counts a write. One that needs no further space is always admitted.
    pub(crate) fn add(&mut self, key: &[u8], value_bytes: usize) -> Result<(), Error> {
        let previous = self.sizes.get(key).copied().unwrap_or(0);
        let growth = size(key, value_bytes).saturating_sub(previous);
        self.total += growth;
        if growth > 0 && self.total > QUOTA_BYTES {
            return Err(Error::NoSpace);
        }
        Ok(())
    }
}

fn size(key: &[u8], value_bytes: usize) -> usize {
    key.len() + value_bytes + OVERHEAD_BYTES
}
