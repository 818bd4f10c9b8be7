//! The requests as JSON. A field that is not listed here is refused, so that no option is ignored.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::Error;

/// A request that has one response.
pub(crate) enum Call {
    Range(Range),
    Write(Op),
    Grant(Grant),
    KeepAlive(KeepAlive),
}

impl Call {
    pub(crate) fn parse(path: &str, body: &[u8]) -> Result<Call, Error> {
        match path {
            "/v3/kv/range" => parse(body).map(Call::Range),
            "/v3/kv/put" => parse(body).map(Op::Put).map(Call::Write),
            "/v3/kv/deleterange" => parse(body).map(Op::Delete).map(Call::Write),
            "/v3/kv/txn" => parse(body).map(Op::Txn).map(Call::Write),
            "/v3/lease/grant" => parse(body).map(Call::Grant),
            "/v3/lease/keepalive" => parse(body).map(Call::KeepAlive),
            _ => Err(Error::Unimplemented),
        }
    }
}

pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    Ok(serde_json::from_slice(body)?)
}

/// A key or a value, in base64.
#[derive(Default, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Binary(pub(crate) Vec<u8>);

impl TryFrom<String> for Binary {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        STANDARD.decode(text).map(Binary)
    }
}

/// An integer, as a number or a string.
#[derive(Default, Deserialize)]
#[serde(try_from = "Value")]
pub(crate) struct Integer(pub(crate) i64);

impl TryFrom<Value> for Integer {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        let integer = match value {
            Value::String(text) => text.parse().ok(),
            other => other.as_i64(),
        };
        integer.map(Integer).ok_or("expected an integer")
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Authenticate {
    pub(crate) name: String,
    pub(crate) password: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Range {
    pub(crate) key: Binary,
    pub(crate) range_end: Binary,
    /// Permits an outdated answer. The gateway never gives one.
    #[serde(rename = "serializable")]
    _serializable: bool,
}

/// A write, alone or in a transaction. Reads in a transaction are not supported, because one small
/// request could ask for the same keys many times and cause a huge response.
#[derive(Deserialize)]
pub(crate) enum Op {
    #[serde(rename = "request_put")]
    Put(Put),
    #[serde(rename = "request_delete_range")]
    Delete(Delete),
    #[serde(rename = "request_txn")]
    Txn(Transaction),
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Put {
    pub(crate) key: Binary,
    pub(crate) value: Binary,
    pub(crate) lease: Integer,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Delete {
    pub(crate) key: Binary,
    pub(crate) range_end: Binary,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Transaction {
    pub(crate) compare: Vec<Comparison>,
    pub(crate) success: Vec<Op>,
    pub(crate) failure: Vec<Op>,
}

/// Compares the `target` of a key with the field of the same name.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Comparison {
    pub(crate) key: Binary,
    pub(crate) result: Relation,
    pub(crate) target: Target,
    pub(crate) version: Integer,
    pub(crate) create_revision: Integer,
    pub(crate) mod_revision: Integer,
    pub(crate) value: Binary,
    pub(crate) lease: Integer,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Relation {
    #[default]
    Equal,
    NotEqual,
    Greater,
    Less,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Target {
    #[default]
    Version,
    Create,
    Mod,
    Value,
    Lease,
}

/// A request for a new lease. Unlike in etcd, the client cannot choose the ID.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Grant {
    #[serde(rename = "TTL")]
    pub(crate) seconds: Integer,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct KeepAlive {
    #[serde(rename = "ID")]
    pub(crate) lease: Integer,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WatchRequest {
    pub(crate) create_request: Watch,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Watch {
    pub(crate) key: Binary,
    pub(crate) range_end: Binary,
    pub(crate) start_revision: Integer,
    /// Accepts only an empty list, which Patroni sends.
    #[serde(rename = "filters")]
    _filters: [(); 0],
}
