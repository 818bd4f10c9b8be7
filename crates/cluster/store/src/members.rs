//! The list of the members with a copy, which the store keeps among its own keys.
//!
//! A *copy* has the records and takes part in raft. The other members are *clients* of the copies,
//! and are not listed. A member keeps its name, but gets a new ID with each new copy.

use std::collections::BTreeMap;

use prost::Message as _;

use crate::HIDDEN_PREFIX;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use crate::proto::peerpb::Member;
use crate::proto::storepb::command::Op;
use crate::state::State;

/// The version of the commands in the log and of the messages between members.
///
/// Releases that follow each other work together in one cluster. To add a command, raise this
/// number, and propose the command only when all registered members have reached it: a member that
/// does not know a command stops. A member that does not support what all others do is refused.
pub(crate) const PROTOCOL: u32 = 1;

/// The members by ID.
pub(crate) type Members = BTreeMap<u64, Member>;

/// The keys of the members, without their names.
const PREFIX: &str = "store/member/";

/// Reads the list.
pub(crate) fn read(state: &State) -> Members {
    let members = read_with_revisions(state).into_iter();
    members.map(|(member, _)| (member.id, member)).collect()
}

/// The revision since which each member is in the list, by ID.
pub(crate) fn joined_at(state: &State) -> BTreeMap<u64, i64> {
    let members = read_with_revisions(state).into_iter();
    members.map(|(member, at)| (member.id, at)).collect()
}

fn read_with_revisions(state: &State) -> Vec<(Member, i64)> {
    let request = RangeRequest {
        key: key("").into(),
        // the first key after the prefix, because `0` follows `/` in ASCII
        range_end: format!("{HIDDEN_PREFIX}store/member0").into(),
        ..Default::default()
    };
    // the latest revision is never compacted
    let found = state.range(&request).unwrap_or_default().kvs;
    let members = found
        .iter()
        .filter_map(|kv| match Member::decode(&kv.value[..]) {
            Ok(member) => Some((member, kv.create_revision)),
            Err(error) => {
                tracing::error!(%error, key = ?kv.key, "ignoring malformed member");
                None
            }
        });
    members.collect()
}

/// The latest protocol that all members except `name` support; 0 if there are no others. They may
/// already use its commands, so `name` must support it too.
pub(crate) fn protocol_of_others(members: &Members, name: &str) -> u32 {
    let others = members.values().filter(|member| member.name != name);
    others.map(|member| member.protocol).min().unwrap_or(0)
}

/// Adds a member. A member with the same name is replaced: its data was lost.
pub(crate) fn put(member: &Member) -> Op {
    Op::Put(PutRequest {
        key: key(&member.name).into(),
        value: member.encode_to_vec().into(),
        ..Default::default()
    })
}

/// Removes the member with this name.
pub(crate) fn remove(name: &str) -> Op {
    Op::DeleteRange(removal(name))
}

/// The request that removes the member with this name.
pub(crate) fn removal(name: &str) -> DeleteRangeRequest {
    DeleteRangeRequest {
        key: key(name).into(),
        ..Default::default()
    }
}

/// Removes the members with these names.
pub(crate) fn remove_all(names: &[String]) -> Op {
    let delete = |name: &String| RequestOp {
        request: Some(Request::RequestDeleteRange(removal(name))),
    };
    Op::Txn(TxnRequest {
        success: names.iter().map(delete).collect(),
        ..Default::default()
    })
}

/// Whether a change to this key changes the list.
pub(crate) fn is_member_key(changed: &[u8]) -> bool {
    changed.starts_with(key("").as_bytes())
}

fn key(name: &str) -> String {
    format!("{HIDDEN_PREFIX}{PREFIX}{name}")
}
