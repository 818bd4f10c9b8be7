//! What a row of the routes can name as a body.

pub(crate) use std::collections::BTreeMap;
use std::marker::PhantomData;

pub(crate) use api_types::v1::*;
pub(crate) use api_types::v2::*;
pub(crate) use model::content::Content;
use schemars::{JsonSchema, SchemaGenerator};
pub(crate) use serde_json::Value;
use serde_json::json;

/// Adds a body to the responses of an operation, by status.
type Describe = fn(&mut SchemaGenerator, &mut Value);

pub(crate) struct Signature {
    pub(super) name: &'static str,
    pub(super) query: &'static str,
    pub(super) request: Describe,
    pub(super) response: Describe,
}

impl Signature {
    pub(crate) fn of<Request: Body, Response: Body>(
        name: &'static str,
        query: &'static str,
    ) -> Self {
        Signature {
            name,
            query,
            request: Request::describe,
            response: Response::describe,
        }
    }
}

pub(crate) trait Body {
    fn describe(schemas: &mut SchemaGenerator, to: &mut Value);
}

pub(crate) struct Json<T>(PhantomData<T>);
pub(crate) type List<T> = Json<Vec<T>>;
/// JSON whose form is not promised.
pub(crate) type Opaque = Json<Value>;
/// A stream with one value on each line.
pub(crate) struct Lines<T>(PhantomData<T>);
pub(crate) enum Bytes {}
pub(crate) enum Created {}

/// A change of a machine's metadata.
#[derive(JsonSchema, serde::Serialize)]
pub(crate) struct MetadataPatch {
    /// `add`, `replace` or `remove`.
    op: String,
    /// `/MACHINE/metadata/KEY`.
    path: String,
    value: Option<String>,
}

fn add(to: &mut Value, media_type: &str, content: Value) {
    to["200"]["description"] = "Done".into();
    to["200"]["content"][media_type] = content;
}

impl Body for () {
    fn describe(_: &mut SchemaGenerator, to: &mut Value) {
        to["204"]["description"] = "Done".into();
    }
}

impl Body for Created {
    fn describe(_: &mut SchemaGenerator, to: &mut Value) {
        to["201"]["description"] = "Created".into();
    }
}

impl<T: JsonSchema> Body for Json<T> {
    fn describe(schemas: &mut SchemaGenerator, to: &mut Value) {
        let mut schema = schemas.subschema_for::<T>();
        add(
            to,
            "application/json",
            json!({"schema": schema.ensure_object()}),
        );
    }
}

/// OpenAPI 3.2 has `itemSchema` for this.
impl<T: JsonSchema> Body for Lines<T> {
    fn describe(schemas: &mut SchemaGenerator, to: &mut Value) {
        add(
            to,
            "application/x-ndjson",
            json!({"x-itemSchema": schemas.subschema_for::<T>()}),
        );
    }
}

impl Body for Bytes {
    fn describe(_: &mut SchemaGenerator, to: &mut Value) {
        add(
            to,
            "application/octet-stream",
            json!({"schema": {"type": "string", "format": "binary"}}),
        );
    }
}

/// Either of two.
impl<A: Body, B: Body> Body for (A, B) {
    fn describe(schemas: &mut SchemaGenerator, to: &mut Value) {
        A::describe(schemas, to);
        B::describe(schemas, to);
    }
}
