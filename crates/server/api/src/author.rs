//! Who is recorded as the author of a unit's new version.

use std::fs;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use members::Caller;

use super::error::ApiError;

/// The sender of a request: the name of a user, or `root@MACHINE` for the unix socket.
#[derive(Debug, Clone)]
pub(super) struct Author(pub(super) Arc<str>);

impl Author {
    pub(super) fn of(caller: Option<&Caller>) -> Self {
        let name = match caller {
            Some(Caller::User { name, .. }) => name.clone(),
            Some(Caller::Machine(id)) => format!("root@{}", id.short()),
            Some(Caller::Local) => format!("root@{}", host_name()),
            Some(Caller::Unencrypted | Caller::Anonymous) | None => String::new(),
        };
        Author(name.into())
    }
}

impl<S: Sync> FromRequestParts<S> for Author {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        Ok(Author::of(parts.extensions.get::<Caller>()))
    }
}

/// The name of this machine, which may change while fleetd runs.
fn host_name() -> String {
    let name = fs::read_to_string("/proc/sys/kernel/hostname");
    name.unwrap_or_default().trim().to_owned()
}
