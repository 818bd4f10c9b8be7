//! What handlers return. Each type names its content, from which the OpenAPI description is made.

use std::marker::PhantomData;

use axum::body::{Body, Bytes};
use axum::http::{HeaderName, StatusCode, header};
pub(crate) use axum::response::NoContent;
use axum::response::{IntoResponse, Response};
use serde::Serialize;

use crate::json::encode;

/// JSON whose form is not promised.
pub(crate) type Opaque = serde_json::Value;

/// The header `Content-Type`.
pub(crate) type ContentType = [(HeaderName, &'static str); 1];

fn respond(media_type: &'static str, body: Body) -> Response {
    ([(header::CONTENT_TYPE, media_type)], body).into_response()
}

/// A 200 with one value.
pub(crate) struct Json<T>(serde_json::Result<Body>, PhantomData<fn() -> T>);

impl<T> Json<T> {
    pub(crate) fn of(value: &T) -> Self
    where
        T: Serialize,
    {
        Json(encode(value).map(Body::from), PhantomData)
    }

    /// Passes on another member's answer to the same route, including fields of a later release.
    pub(crate) fn relayed(answer: &Opaque) -> Self {
        Json(Json::of(answer).0, PhantomData)
    }

    /// Keeps the type out of the description.
    pub(crate) fn opaque(self) -> Json<Opaque> {
        Json(self.0, PhantomData)
    }
}

impl Json<Opaque> {
    pub(crate) fn document(text: &'static str) -> Self {
        Json(Ok(text.into()), PhantomData)
    }
}

impl<T> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        self.0.map_or_else(
            |error| unencodable(&error),
            |body| respond("application/json", body),
        )
    }
}

fn unencodable(error: &serde_json::Error) -> Response {
    tracing::error!(%error, "API: encoding a response failed");
    StatusCode::INTERNAL_SERVER_ERROR.into_response()
}

/// A 200 with one value on each line.
pub(crate) struct Lines<T>(Body, PhantomData<fn() -> T>);

impl<T> Lines<T> {
    /// Passes on lines that are already encoded.
    pub(crate) fn relayed(body: Body) -> Self {
        Lines(body, PhantomData)
    }
}

impl<T> From<Encoded<T>> for Lines<T> {
    fn from(lines: Encoded<T>) -> Self {
        Lines::relayed(lines.bytes.into())
    }
}

impl<T> IntoResponse for Lines<T> {
    fn into_response(self) -> Response {
        respond("application/x-ndjson", self.0)
    }
}

/// A part of [`Lines`].
pub(crate) struct Encoded<T> {
    pub(crate) bytes: Bytes,
    line: PhantomData<fn() -> T>,
}

impl<T> Encoded<T> {
    fn new(bytes: Bytes) -> Self {
        Encoded {
            bytes,
            line: PhantomData,
        }
    }
}

impl<T> Default for Encoded<T> {
    fn default() -> Self {
        Encoded::new(Bytes::new())
    }
}

impl<T: Serialize> Encoded<T> {
    pub(crate) fn of<'a>(values: impl Iterator<Item = &'a T>) -> Self
    where
        T: 'a,
    {
        let lines = values.filter_map(|value| encode(value).ok());
        Encoded::new(String::from_iter(lines.map(|line| line + "\n")).into())
    }

    /// One line in which `<`, `>` and `&` are not escaped, unlike in [`encode`].
    pub(crate) fn unescaped(value: &T) -> Self {
        Encoded::new((serde_json::to_string(value).unwrap_or_default() + "\n").into())
    }
}

impl Encoded<Opaque> {
    pub(crate) fn opaque(lines: Vec<u8>) -> Self {
        Encoded::new(lines.into())
    }
}

/// A 200 with bytes.
pub(crate) struct Binary(pub(crate) Body);

impl IntoResponse for Binary {
    fn into_response(self) -> Response {
        respond("application/octet-stream", self.0)
    }
}

/// A 201 without a body.
pub(crate) struct Created;

impl IntoResponse for Created {
    fn into_response(self) -> Response {
        StatusCode::CREATED.into_response()
    }
}

/// One of two responses.
pub(crate) enum Either<L, R> {
    Left(L),
    Right(R),
}

impl<L: IntoResponse, R: IntoResponse> IntoResponse for Either<L, R> {
    fn into_response(self) -> Response {
        match self {
            Either::Left(left) => left.into_response(),
            Either::Right(right) => right.into_response(),
        }
    }
}
