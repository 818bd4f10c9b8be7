//! The query of a request. A handler names its parameters in its signature, such as
//! `Query<(param::Set, param::DryRun)>`. Reading another parameter fails the build.

pub(crate) mod param;

use std::marker::PhantomData;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;

use crate::error::ApiError;

/// A type of [`param`], or a tuple of them.
pub(crate) trait Parameters {
    /// One bit for each parameter.
    const BITS: u64;

    /// The parameter objects of OpenAPI.
    #[cfg(test)]
    fn describe() -> Vec<serde_json::Value>;
}

macro_rules! tuples {
    ($(($($part:ident)+))+) => {$(
        impl<$($part: Parameters),+> Parameters for ($($part,)+) {
            const BITS: u64 = $($part::BITS)|+;

            #[cfg(test)]
            fn describe() -> Vec<serde_json::Value> {
                [$($part::describe()),+].concat()
            }
        }
    )+};
}

tuples!((A B) (A B C) (A B C D) (A B C D E) (A B C D E F));

/// The values of the parameters `P`. Other parameters of the request are ignored.
pub(crate) struct Query<P>(Vec<(String, String)>, PhantomData<fn() -> P>);

impl<P: Parameters> Query<P> {
    /// Names and values in the order of the request, including repeated ones.
    pub(crate) fn pairs(&self) -> &[(String, String)] {
        &self.0
    }

    /// Returns all values of a parameter.
    pub(crate) fn all<N: Parameters>(&self, _: N) -> impl Iterator<Item = &str> + Clone {
        const {
            assert!(
                N::BITS & !P::BITS == 0,
                "add the parameter to the handler's Query<...>"
            )
        };
        values(&self.0, N::BITS)
    }

    /// Returns the first value of a parameter, or `None` if that is empty.
    pub(crate) fn first(&self, name: impl Parameters) -> Option<&str> {
        self.all(name).next().filter(|value| !value.is_empty())
    }

    /// Whether a parameter is given, and is neither `0` nor `false`.
    pub(crate) fn is_on(&self, name: impl Parameters) -> bool {
        !matches!(self.first(name), None | Some("0" | "false"))
    }
}

impl<P: Parameters, S: Sync> FromRequestParts<S> for Query<P> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        Ok(Query(parse(parts, P::BITS)?, PhantomData))
    }
}

fn parse(request: &Parts, bits: u64) -> Result<Vec<(String, String)>, ApiError> {
    let parsed = axum::extract::Query::try_from_uri(&request.uri);
    let mut pairs: Vec<(String, String)> = parsed.map_err(ApiError::bad_request)?.0;
    pairs.retain(|(name, _)| is_among(name, bits));
    Ok(pairs)
}

fn values(pairs: &[(String, String)], bits: u64) -> impl Iterator<Item = &str> + Clone {
    let named = pairs.iter().filter(move |(name, _)| is_among(name, bits));
    named.map(|(_, value)| value.as_str())
}

fn is_among(name: &str, bits: u64) -> bool {
    let position = param::NAMES.iter().position(|known| *known == name);
    position.is_some_and(|position| bits & (1 << position) != 0)
}
