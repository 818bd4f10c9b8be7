//! The responses as JSON. As in etcd, integers are strings, and fields with a default value are
//! left out.

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_client::{EventType, KeyValue, ResponseHeader, TxnOpResponse, WatchResponse};
use serde_json::{Value, json};

use crate::keyspace::Keyspace;

pub(crate) fn json(value: &Value) -> Response {
    with_body(value.to_string().into())
}

pub(crate) fn with_body(body: Body) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// An object without the fields that have a default value.
pub(crate) fn object<const N: usize>(fields: [(&str, Value); N]) -> Value {
    let is_set = |(_, value): &(&str, Value)| match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        _ => true,
    };
    Value::from_iter(fields.into_iter().filter(is_set))
}

pub(crate) fn integer(value: i64) -> Value {
    (value != 0).then(|| value.to_string()).into()
}

pub(crate) fn header(header: Option<&ResponseHeader>) -> (&'static str, Value) {
    let revision = header.map_or(0, ResponseHeader::revision);
    ("header", object([("revision", integer(revision))]))
}

pub(crate) fn record(keyspace: &Keyspace, record: &KeyValue) -> Value {
    object([
        (
            "key",
            STANDARD.encode(keyspace.visible(record.key())).into(),
        ),
        ("create_revision", integer(record.create_revision())),
        ("mod_revision", integer(record.mod_revision())),
        ("version", integer(record.version())),
        ("value", STANDARD.encode(record.value()).into()),
        ("lease", integer(record.lease())),
    ])
}

/// The result of a write, with its name in a transaction.
pub(crate) fn write(result: &TxnOpResponse, at: Option<&ResponseHeader>) -> (&'static str, Value) {
    match result {
        TxnOpResponse::Put(_) | TxnOpResponse::Get(_) => ("response_put", object([header(at)])),
        TxnOpResponse::Delete(delete) => {
            let deleted = ("deleted", integer(delete.deleted()));
            ("response_delete_range", object([header(at), deleted]))
        }
        TxnOpResponse::Txn(txn) => {
            let results = txn.op_responses();
            let results = results.iter().map(|it| object([write(it, at)]));
            let succeeded = ("succeeded", txn.succeeded().into());
            let fields = [header(at), succeeded, ("responses", results.collect())];
            ("response_txn", object(fields))
        }
    }
}

pub(crate) fn events(keyspace: &Keyspace, message: &WatchResponse) -> Value {
    let events = message.events().iter().map(|event| {
        let is_deletion = event.event_type() == EventType::Delete;
        object([
            ("type", is_deletion.then_some("DELETE").into()),
            ("kv", event.kv().map(|it| record(keyspace, it)).into()),
        ])
    });
    let result = object([
        header(message.header()),
        ("created", message.created().into()),
        ("canceled", message.canceled().into()),
        ("compact_revision", integer(message.compact_revision())),
        ("cancel_reason", message.cancel_reason().into()),
        ("events", events.collect()),
    ]);
    json!({"result": result})
}
