//! What a user who is limited to namespaces may reach. Each route says how the limit applies to it.

use std::collections::BTreeMap;
use std::fmt::Display;

use api_types::v2::Volume;
use axum::extract::{FromRequestParts, Path};
use axum::http::StatusCode;
use axum::http::request::Parts;
use members::Caller;
use model::Namespace;
use unitfile::{UnitFile, UnitName};

use crate::error::ApiError;

/// How a route treats a limited user. A route without one is closed to such users.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Limit {
    /// Any user may use the route. It reveals nothing of a namespace, except for content whose hash
    /// the client already knows.
    Open,
    /// The `{name}` in its path must be within reach.
    Named,
    /// Its handler takes the [`Reach`], checks the request and filters the answer.
    Filtered,
}

/// The namespaces of a caller. Without any, the caller reaches the whole cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reach(Vec<Namespace>);

impl Reach {
    pub(crate) fn of(caller: &Caller) -> Reach {
        match caller {
            Caller::User { namespaces, .. } => Reach(namespaces.clone()),
            _ => Reach::default(),
        }
    }

    pub(crate) fn is_limited(&self) -> bool {
        !self.0.is_empty()
    }

    /// Whether the caller reaches a unit, a set or a credential, or all that match a pattern.
    pub(crate) fn contains(&self, name: &str) -> bool {
        !self.is_limited() || self.0.iter().any(|namespace| namespace.contains(name))
    }

    pub(crate) fn contains_volume(&self, volume: &Volume) -> bool {
        !self.is_limited() || self.0.iter().any(|namespace| volume.is_in(namespace))
    }

    /// Refuses a name that the caller does not reach.
    pub(crate) fn check(&self, name: &str) -> Result<(), ApiError> {
        self.require(
            self.contains(name),
            format_args!("{name} is outside; select the namespace with --namespace"),
        )
    }

    /// Applies [`check`](Self::check) to each name. Skips empty names, which stand for fields that
    /// the request has left out.
    pub(crate) fn check_all(
        &self,
        names: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<(), ApiError> {
        let mut given = names.into_iter().filter(|name| !name.as_ref().is_empty());
        given.try_for_each(|name| self.check(name.as_ref()))
    }

    /// Refuses a unit of a limited caller unless both its name and its file place it in the
    /// namespace. With the name alone, the unit could use the credentials and directories of other
    /// namespaces.
    pub(crate) fn check_file(&self, name: &UnitName, file: &UnitFile) -> Result<(), ApiError> {
        self.check(name.as_str())?;
        let is_inside =
            Namespace::of(file).is_some_and(|namespace| namespace.contains(name.as_str()));
        self.require(is_inside, format_args!("submit {name} with --namespace"))
    }

    /// Refuses a limited caller unless a condition holds.
    pub(crate) fn require(&self, holds: bool, otherwise: impl Display) -> Result<(), ApiError> {
        if holds || !self.is_limited() {
            return Ok(());
        }
        Err(self.refusal(otherwise))
    }

    pub(crate) fn refusal(&self, reason: impl Display) -> ApiError {
        let names = Vec::from_iter(self.0.iter().map(ToString::to_string)).join(" or ");
        ApiError::new(
            StatusCode::FORBIDDEN,
            format!("the user is limited to the namespace {names}: {reason}"),
        )
    }
}

/// Applies the limit of its route to a request.
pub(crate) async fn admit(request: &mut Parts, limit: Option<Limit>) -> Result<(), ApiError> {
    let reach = Reach::from_request_parts(request, &()).await?;
    if reach.is_limited() && matches!(limit, Some(Limit::Named)) {
        let path = Path::<BTreeMap<String, String>>::from_request_parts(request, &()).await;
        return reach.check(
            path.map_err(ApiError::bad_request)?
                .get("name")
                .map_or("", |name| name),
        );
    }
    reach.require(
        limit.is_some(),
        "this request needs a user for the whole cluster",
    )
}

impl<S: Sync> FromRequestParts<S> for Reach {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        parts
            .extensions
            .get()
            .map(Reach::of)
            .ok_or_else(|| ApiError::denied(&members::Denied::NoCertificate))
    }
}
