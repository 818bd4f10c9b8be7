//! Hides the store's own keys from etcd's API.
//!
//! They all come before the other keys. A range that begins among them is shortened; a request for
//! a single one of them is refused.

use prost::bytes::Bytes;
use tonic::Status;

use super::Access;
use crate::HIDDEN_PREFIX;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{RequestOp, TxnRequest};

/// The first key after the hidden ones.
const FIRST_PUBLIC_KEY: &[u8] = b"\x01";

/// The `range_end` with which etcd's API asks for all keys from `key` on.
const OPEN_END: &str = "\0";

impl Access {
    /// Removes the hidden keys from the range of a request.
    pub(super) fn hide(self, key: &mut Bytes, range_end: &Bytes) -> Result<(), Status> {
        let is_hidden = key.starts_with(HIDDEN_PREFIX.as_bytes());
        if self == Access::All || !is_hidden {
            return Ok(());
        }
        let has_public_keys = range_end == OPEN_END || range_end > FIRST_PUBLIC_KEY;
        if !has_public_keys {
            return Err(Status::permission_denied("etcdserver: permission denied"));
        }
        *key = Bytes::from_static(FIRST_PUBLIC_KEY);
        Ok(())
    }

    /// Removes the hidden keys from all ranges of a transaction.
    pub(super) fn hide_in_txn(self, txn: &mut TxnRequest) -> Result<(), Status> {
        for compare in &mut txn.compare {
            self.hide(&mut compare.key, &compare.range_end)?;
        }
        let ops = txn.success.iter_mut().chain(&mut txn.failure);
        for RequestOp { request } in ops {
            match request {
                Some(Request::RequestRange(range)) => {
                    self.hide(&mut range.key, &range.range_end)?
                }
                Some(Request::RequestPut(put)) => self.hide(&mut put.key, &Bytes::new())?,
                Some(Request::RequestDeleteRange(delete)) => {
                    self.hide(&mut delete.key, &delete.range_end)?;
                }
                Some(Request::RequestTxn(nested)) => self.hide_in_txn(nested)?,
                None => {}
            }
        }
        Ok(())
    }
}
