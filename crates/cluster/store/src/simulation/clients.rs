//! Clients that read and write a few keys on all members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use testkit::Rng;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::{CLIENT_TIMEOUT, Cluster};
use super::history::{Effect, Operation, Register};
use super::member::Process;
use crate::node::{Node, ProposeError};
use crate::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::response_op::Response;
use crate::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest,
};
use crate::proto::mvccpb::KeyValue;
use crate::proto::storepb::command::Op;
use crate::state::Reply;

/// The keys. The last one stands for two keys that are always written together.
const KEYS: [&str; 4] = ["key/0", "key/1", "key/2", PAIR];
const PAIR: &str = "pair/";

/// What a member answers: the content before the operation, if it tells that, and the revision.
type Answer = (Option<Register>, i64);

/// A client that sends one request after the other until `end`.
pub(super) async fn run(number: usize, cluster: Arc<Cluster>, mut rng: Rng, end: Instant) {
    let mut known: BTreeMap<&str, Register> = BTreeMap::new();
    while Instant::now() < end {
        sleep(rng.millis(0..=150)).await;
        let running = cluster.running();
        // mostly the same member, as a client that stays connected
        let usual = running.get(number % running.len().max(1)).cloned();
        let process = if rng.percent(70) {
            usual
        } else {
            rng.choose(&running)
        };
        let (Some(process), Some(key)) = (process, rng.choose(&KEYS)) else {
            continue;
        };
        let called = cluster.recorder.now();
        let effect = choose_effect(
            &mut rng,
            key,
            called.number,
            known.get(key).copied().flatten(),
        );
        let request = process.run(perform(&process.node, key, effect));
        let outcome = timeout(CLIENT_TIMEOUT, request).await;
        let returned = cluster.recorder.now();
        let (found, revision, returned) = match outcome {
            Ok(Some(Ok((found, revision)))) => (found, revision, Some(returned)),
            Ok(Some(Err(ProposeError::Refused(error)))) => {
                let violation = format!("a valid request was refused: {error}");
                cluster.recorder.violation(violation);
                continue;
            }
            _ if effect == Effect::None => continue,
            _ => (None, 0, None),
        };
        if let Some(found) = found {
            known.insert(key, found);
        }
        let operation = Operation {
            client: number,
            member: process.name.clone(),
            effect,
            found,
            revision,
            called,
            returned,
        };
        cluster.recorder.add(key, operation);
        if returned.is_none() {
            sleep(Duration::from_millis(20)).await;
        }
    }
}

fn choose_effect(rng: &mut Rng, key: &str, value: u64, known: Register) -> Effect {
    match rng.range(0..=9) {
        0..=3 => Effect::None,
        4..=6 => Effect::Set(Some(value)),
        _ if key == PAIR => Effect::Set(Some(value)),
        7 => Effect::Set(None),
        _ => Effect::Swap {
            expected: known,
            new: Some(value),
        },
    }
}

async fn perform(node: &Node, key: &'static str, effect: Effect) -> Result<Answer, ProposeError> {
    let reply = match effect {
        Effect::None => {
            node.linearize().await?;
            let found = node.state().range(&range(key))?;
            return Ok((Some(content(key, &found.kvs)), revision(found.header)));
        }
        Effect::Set(Some(value)) if key == PAIR => {
            let keys = ["pair/a", "pair/b"];
            let success = keys.map(|key| request(Request::RequestPut(put(key, value))));
            let txn = TxnRequest {
                success: success.into(),
                ..Default::default()
            };
            node.propose(Op::Txn(txn)).await?
        }
        Effect::Set(Some(value)) => node.propose(Op::Put(put(key, value))).await?,
        Effect::Set(None) => {
            let delete = DeleteRangeRequest {
                key: key.into(),
                prev_kv: true,
                ..Default::default()
            };
            node.propose(Op::DeleteRange(delete)).await?
        }
        Effect::Swap { expected, new } => {
            let txn = swap(key, expected, new.unwrap_or_default());
            node.propose(Op::Txn(txn)).await?
        }
    };
    Ok(read_reply(key, effect, reply))
}

fn read_reply(key: &str, effect: Effect, reply: Reply) -> Answer {
    match reply {
        Reply::Put(reply) => {
            let previous = reply.prev_kv.as_ref().map(value);
            (Some(previous), revision(reply.header))
        }
        Reply::DeleteRange(reply) => (Some(content(key, &reply.prev_kvs)), revision(reply.header)),
        Reply::Txn(reply) => {
            let found = match (effect, reply.responses.into_iter().next()) {
                (Effect::Swap { expected, .. }, _) if reply.succeeded => Some(expected),
                (_, Some(response)) => match response.response {
                    Some(Response::ResponseRange(found)) => Some(content(key, &found.kvs)),
                    Some(Response::ResponsePut(put)) => Some(put.prev_kv.as_ref().map(value)),
                    _ => None,
                },
                _ => None,
            };
            (found, revision(reply.header))
        }
        _ => (None, 0),
    }
}

/// The content of a key, or of the pair, whose keys must be equal.
fn content(key: &str, found: &[KeyValue]) -> Register {
    if key == PAIR {
        let is_whole = found.is_empty() || (found.len() == 2 && found[0].value == found[1].value);
        assert!(is_whole, "half of a transaction is visible: {found:?}");
    }
    found.first().map(value)
}

fn value(kv: &KeyValue) -> u64 {
    let text = std::str::from_utf8(&kv.value).unwrap_or_default();
    text.parse().unwrap_or_default()
}

fn range(key: &'static str) -> RangeRequest {
    RangeRequest {
        key: key.into(),
        range_end: if key == PAIR { "pair0" } else { "" }.into(),
        ..Default::default()
    }
}

fn put(key: &'static str, value: u64) -> PutRequest {
    PutRequest {
        key: key.into(),
        value: value.to_string().into(),
        prev_kv: true,
        ..Default::default()
    }
}

fn swap(key: &'static str, expected: Register, new: u64) -> TxnRequest {
    let (target, union) = match expected {
        Some(value) => (
            CompareTarget::Value,
            TargetUnion::Value(value.to_string().into()),
        ),
        None => (CompareTarget::Create, TargetUnion::CreateRevision(0)),
    };
    TxnRequest {
        compare: vec![Compare {
            result: CompareResult::Equal.into(),
            target: target.into(),
            key: key.into(),
            target_union: Some(union),
            ..Default::default()
        }],
        success: vec![request(Request::RequestPut(put(key, new)))],
        failure: vec![request(Request::RequestRange(range(key)))],
    }
}

fn request(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

fn revision(header: Option<ResponseHeader>) -> i64 {
    header.unwrap_or_default().revision
}

/// Sends a request that the cluster must accept when all faults have ended.
pub(super) async fn write_on(process: &Process, key: &'static str) -> Result<i64, String> {
    let request = process.run(perform(&process.node, key, Effect::Set(Some(0))));
    match timeout(CLIENT_TIMEOUT, request).await {
        Ok(Some(Ok((_, revision)))) => Ok(revision),
        other => Err(format!("{other:?}")),
    }
}
