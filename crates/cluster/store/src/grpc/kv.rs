//! The KV service. Reads use the state of this member, writes go through the log.
//!
//! Keys that begin with a zero byte are reserved for fleetd. For other callers, `hide` removes them
//! from the range of a request, or refuses a request that has no other keys.

use prost::bytes::Bytes;
use tonic::{Request, Response, Status};

use super::Api;
use crate::proto::etcdserverpb::kv_server::Kv;
use crate::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, ResponseHeader, TxnRequest, TxnResponse,
};
use crate::proto::storepb::command::Op;
use crate::state::{Reply, check_range, check_txn, is_read_only};

#[tonic::async_trait]
impl Kv for Api {
    async fn range(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<RangeResponse>, Status> {
        let mut request = request.into_inner();
        self.access.hide(&mut request.key, &request.range_end)?;
        check_range(&request)?;
        if !request.serializable {
            self.node.linearize().await?;
        }
        let mut response = self.node.state().range(&request)?;
        self.fill_header(&mut response.header);
        Ok(Response::new(response))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        let mut request = request.into_inner();
        self.access.hide(&mut request.key, &Bytes::new())?;
        let Reply::Put(mut response) = self.node.propose(Op::Put(request)).await? else {
            return Err(mismatch());
        };
        self.fill_header(&mut response.header);
        Ok(Response::new(response))
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        let mut request = request.into_inner();
        self.access.hide(&mut request.key, &request.range_end)?;
        let op = Op::DeleteRange(request);
        let Reply::DeleteRange(mut response) = self.node.propose(op).await? else {
            return Err(mismatch());
        };
        self.fill_header(&mut response.header);
        Ok(Response::new(response))
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        let mut response = self.run_txn(request.into_inner()).await?;
        self.fill_header(&mut response.header);
        Ok(Response::new(response))
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        let op = Op::Compact(request.into_inner());
        let Reply::Compact(mut response) = self.node.propose(op).await? else {
            return Err(mismatch());
        };
        self.fill_header(&mut response.header);
        Ok(Response::new(response))
    }
}

impl Api {
    /// Runs a transaction. A read-only transaction does not go through the log.
    async fn run_txn(&self, mut txn: TxnRequest) -> Result<TxnResponse, Status> {
        self.access.hide_in_txn(&mut txn)?;
        check_txn(&txn)?;
        if is_read_only(&txn) {
            self.node.linearize().await?;
            return Ok(self.node.state().read_txn(&txn)?);
        }
        match self.node.propose(Op::Txn(txn)).await? {
            Reply::Txn(response) => Ok(response),
            _ => Err(mismatch()),
        }
    }

    /// Adds cluster and member IDs to a header that has only a revision.
    pub(super) fn fill_header(&self, header: &mut Option<ResponseHeader>) {
        *header = header
            .as_ref()
            .and_then(|header| self.node.header(header.revision));
    }
}

/// The error for a reply of the wrong type, which would be a bug.
pub(super) fn mismatch() -> Status {
    Status::internal("the reply does not fit the request")
}
