//! Range requests: reads keys at a revision, filters, sorts and limits them.

use prost::bytes::Bytes;

use super::RequestError;
use super::key_range::KeyRange;
use super::mvcc::MvccStore;
use crate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use crate::proto::mvccpb::KeyValue;

/// Answers a range request whose revision was checked.
pub(crate) fn range(mvcc: &MvccStore, request: &RangeRequest) -> RangeResponse {
    let range = KeyRange::new(request.key.clone(), &request.range_end);
    let mut found: Vec<&KeyValue> = mvcc.scan(&range, revision(mvcc, request)).collect();
    let count = found.len() as i64;
    let mut more = false;
    if request.count_only {
        found.clear();
    } else {
        found.retain(|kv| is_within_bounds(request, kv));
        sort(request, &mut found);
        more = truncate(request.limit, &mut found);
    }
    let header = ResponseHeader {
        revision: mvcc.revision(),
        ..Default::default()
    };
    let kvs = found
        .into_iter()
        .map(|kv| answer(kv, request.keys_only))
        .collect();
    RangeResponse {
        header: Some(header),
        kvs,
        more,
        count,
    }
}

/// Refuses a read at a compacted or a future revision.
pub(crate) fn check_revision(mvcc: &MvccStore, request: &RangeRequest) -> Result<(), RequestError> {
    if request.revision > mvcc.revision() {
        return Err(RequestError::FutureRevision);
    }
    if request.revision > 0 && request.revision < mvcc.compacted() {
        return Err(RequestError::Compacted);
    }
    Ok(())
}

/// The revision to read at: the latest, unless the request has a positive one.
fn revision(mvcc: &MvccStore, request: &RangeRequest) -> i64 {
    if request.revision > 0 {
        request.revision
    } else {
        mvcc.revision()
    }
}

/// Whether a key is within the revision bounds of the request; 0 means no bound.
fn is_within_bounds(request: &RangeRequest, kv: &KeyValue) -> bool {
    let within = |revision: i64, min: i64, max: i64| {
        (min == 0 || revision >= min) && (max == 0 || revision <= max)
    };
    within(
        kv.mod_revision,
        request.min_mod_revision,
        request.max_mod_revision,
    ) && within(
        kv.create_revision,
        request.min_create_revision,
        request.max_create_revision,
    )
}

/// Sorts the keys, which are already in ascending order. The default order is ascending. As in
/// etcd, keys with equal values keep their order, also in a descending one.
fn sort(request: &RangeRequest, found: &mut [&KeyValue]) {
    let descends = request.sort_order() == SortOrder::Descend;
    let compare = |a: &KeyValue, b: &KeyValue| match request.sort_target() {
        SortTarget::Key => a.key.cmp(&b.key),
        SortTarget::Version => a.version.cmp(&b.version),
        SortTarget::Create => a.create_revision.cmp(&b.create_revision),
        SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
        SortTarget::Value => a.value.cmp(&b.value),
    };
    match request.sort_target() {
        SortTarget::Key if descends => found.reverse(),
        SortTarget::Key => {}
        _ if descends => found.sort_by(|a, b| compare(b, a)),
        _ => found.sort_by(|a, b| compare(a, b)),
    }
}

/// Applies the limit and returns whether there were more keys; 0 means no limit.
fn truncate(limit: i64, found: &mut Vec<&KeyValue>) -> bool {
    let limit = usize::try_from(limit).unwrap_or(0);
    let more = limit > 0 && found.len() > limit;
    if more {
        found.truncate(limit);
    }
    more
}

fn answer(kv: &KeyValue, keys_only: bool) -> KeyValue {
    let value = if keys_only {
        Bytes::new()
    } else {
        kv.value.clone()
    };
    KeyValue {
        key: kv.key.clone(),
        value,
        ..*kv
    }
}
