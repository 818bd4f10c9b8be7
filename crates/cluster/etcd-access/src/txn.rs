//! Answers to transactions.

use etcd_client::{KeyValue, TxnOpResponse, TxnResponse};

/// Returns the records that the reads of a transaction found, in the order of the reads.
pub fn txn_records(response: &TxnResponse) -> Vec<KeyValue> {
    let records = |operation| match operation {
        TxnOpResponse::Get(mut found) => found.take_kvs(),
        _ => Vec::new(),
    };
    response
        .op_responses()
        .into_iter()
        .flat_map(records)
        .collect()
}
