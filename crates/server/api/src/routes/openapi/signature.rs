//! Derives the description of a route from the types of its handler's arguments and result.

use std::any::TypeId;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, Uri};
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};

use crate::author::Author;
use crate::error::ApiError;
use crate::judge::Judge;
use crate::page_cache::Connection;
use crate::query::{Parameters, Query};
use crate::reach::Reach;
use crate::request::JsonBody;
use crate::response::{Binary, ContentType, Created, Either, Json, Lines, NoContent};
use crate::v2::target_groups::TargetGroups;

/// Adds a body to the responses of an operation, by status.
type Describe = fn(&mut SchemaGenerator, &mut Value);

/// What a handler takes and returns.
pub(crate) struct Signature {
    pub(crate) name: &'static str,
    pub(super) query: Vec<Value>,
    /// Describes the request body as if it were a response: under 200, or as 204 if there is none.
    pub(super) request: Describe,
    pub(super) response: Describe,
    inputs: Vec<TypeId>,
}

impl Signature {
    /// Whether the handler has an argument of this type.
    pub(crate) fn takes<I: Input>(&self) -> bool {
        self.inputs.contains(&TypeId::of::<I>())
    }
}

/// A handler with the arguments `Inputs`.
pub(crate) trait Described<Inputs> {
    fn signature(&self, name: &'static str) -> Signature;
}

macro_rules! handlers {
    ($(($($input:ident)*))+) => {$(
        impl<Handler, Answer, $($input: Input),*> Described<($($input,)*)> for Handler
        where
            Handler: Fn($($input),*) -> Answer,
            Answer: Future<Output: Output>,
        {
            fn signature(&self, name: &'static str) -> Signature {
                let signature = Signature {
                    name,
                    query: Vec::new(),
                    request: NoContent::describe,
                    response: <Answer::Output as Output>::describe,
                    inputs: vec![$(TypeId::of::<$input>()),*],
                };
                $(let signature = $input::add_to(signature);)*
                signature
            }
        }
    )+};
}

handlers!(() (A) (A B) (A B C) (A B C D) (A B C D E) (A B C D E F) (A B C D E F G) (A B C D E F G H));

/// An argument of a handler.
pub(crate) trait Input: 'static {
    fn add_to(signature: Signature) -> Signature {
        signature
    }
}

impl Input for Author {}
impl Input for HeaderMap {}
impl Input for Reach {}
impl Input for Connection {}
impl Input for Judge {}
/// For passing a request on to another member.
impl Input for Uri {}
impl<T: 'static> Input for Extension<T> {}
impl<T: 'static> Input for Option<Extension<T>> {}
impl<T: 'static> Input for Path<T> {}
impl<T: 'static> Input for State<T> {}

impl<P: Parameters + 'static> Input for Query<P> {
    fn add_to(mut signature: Signature) -> Signature {
        signature.query.extend(P::describe());
        signature
    }
}

impl<T: JsonSchema + 'static> Input for JsonBody<T> {
    fn add_to(mut signature: Signature) -> Signature {
        signature.request = Json::<T>::describe;
        signature
    }
}

impl Input for Body {
    fn add_to(mut signature: Signature) -> Signature {
        signature.request = Binary::describe;
        signature
    }
}

/// The result of a handler. `Response` and `StatusCode` do not implement it, because their types
/// say nothing about the content.
pub(crate) trait Output {
    fn describe(schemas: &mut SchemaGenerator, to: &mut Value);
}

impl<T: Output> Output for Result<T, ApiError> {
    fn describe(schemas: &mut SchemaGenerator, to: &mut Value) {
        T::describe(schemas, to);
    }
}

impl<T: Output> Output for (ContentType, T) {
    fn describe(schemas: &mut SchemaGenerator, to: &mut Value) {
        T::describe(schemas, to);
    }
}

/// Adds nothing for the answer in Prometheus' format, which the parameter `format` describes. A
/// second schema would give generated clients a union.
impl Output for TargetGroups {
    fn describe(_: &mut SchemaGenerator, _: &mut Value) {}
}

fn add(to: &mut Value, media_type: &str, content: Value) {
    to["200"]["description"] = "Done".into();
    to["200"]["content"][media_type] = content;
}

impl Output for NoContent {
    fn describe(_: &mut SchemaGenerator, to: &mut Value) {
        to["204"]["description"] = "Done".into();
    }
}

impl Output for Created {
    fn describe(_: &mut SchemaGenerator, to: &mut Value) {
        to["201"]["description"] = "Created".into();
    }
}

impl<T: JsonSchema> Output for Json<T> {
    fn describe(schemas: &mut SchemaGenerator, to: &mut Value) {
        let mut schema = schemas.subschema_for::<T>();
        add(
            to,
            "application/json",
            json!({"schema": schema.ensure_object()}),
        );
    }
}

/// Describes one line with the extension `x-itemSchema`, because `itemSchema` needs OpenAPI 3.2.
impl<T: JsonSchema> Output for Lines<T> {
    fn describe(schemas: &mut SchemaGenerator, to: &mut Value) {
        add(
            to,
            "application/x-ndjson",
            json!({"x-itemSchema": schemas.subschema_for::<T>()}),
        );
    }
}

impl Output for Binary {
    fn describe(_: &mut SchemaGenerator, to: &mut Value) {
        add(
            to,
            "application/octet-stream",
            json!({"schema": {"type": "string", "format": "binary"}}),
        );
    }
}

impl<A: Output, B: Output> Output for Either<A, B> {
    fn describe(schemas: &mut SchemaGenerator, to: &mut Value) {
        A::describe(schemas, to);
        B::describe(schemas, to);
    }
}
