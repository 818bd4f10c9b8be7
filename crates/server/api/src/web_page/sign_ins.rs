//! Links and sessions of browsers.
//!
//! The hashes of their secrets are in the record of the user. So they end with the user, and every member
//! knows them from its access list, even while the store does not answer.
//!
//! A *link* is a URL with a secret that works once. The browser exchanges it for a *session*, whose
//! secret it keeps in a cookie.

use std::time::Duration;

use identity::secret_hash;
use members::{Caller, ClusterHandle};
use records::{AccessList, SignIn, SignInKind};
use tokio::time::timeout;
use uuid::Uuid;

use crate::clock;
use crate::error::ApiError;

/// How long a browser stays signed in.
pub(super) const SESSION_SECONDS: u64 = 14 * 24 * 60 * 60;

/// How many links a user has at most, and how many sessions. A further one replaces the oldest.
const MAX_PER_KIND: usize = 10;

/// How long a response waits until this member's access list has the change.
const MAX_LAG: Duration = Duration::from_secs(2);

/// Time after which an open stream notices that its session has expired.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// A link or a session, as a browser presents it.
#[derive(Clone)]
pub(super) struct Secret {
    kind: SignInKind,
    /// Compared in place of the secret, so that the time of a lookup reveals nothing.
    hash: String,
}

impl Secret {
    pub(super) fn new(kind: SignInKind, secret: &str) -> Self {
        Secret {
            kind,
            hash: secret_hash(secret),
        }
    }

    /// The name of the user whom the secret admits now, and that user as a caller.
    pub(super) fn user(&self, cluster: &ClusterHandle) -> Option<(String, Caller)> {
        self.find(&cluster.access_list.subscribe().borrow())
    }

    fn find(&self, list: &AccessList) -> Option<(String, Caller)> {
        let now = clock::unix_time().as_secs();
        let mut users = list.users.iter().filter(|(_, user)| list.admits(user, now));
        let is_valid = |sign_in: &SignIn| self.is(sign_in) && now < sign_in.expires;
        let (name, user) = users.find(|(_, user)| user.sign_ins.iter().any(is_valid))?;
        Some((
            name.clone(),
            Caller::User {
                name: name.clone(),
                role: user.role,
                namespaces: user.namespaces().to_vec(),
            },
        ))
    }

    fn is(&self, sign_in: &SignIn) -> bool {
        sign_in.kind == self.kind && sign_in.secret_hash == self.hash
    }

    /// Waits until the secret no longer admits a browser.
    pub(super) async fn ended(self, cluster: ClusterHandle) {
        let mut list = cluster.access_list.subscribe();
        loop {
            // an expiry does not change the list, so check again after each interval
            let removed = list.wait_for(|list| self.find(list).is_none());
            if timeout(EXPIRY_INTERVAL, removed).await.is_ok() {
                return;
            }
        }
    }

    /// Exchanges a link for a session, and returns its secret. `None` if the link was used meanwhile.
    pub(super) async fn redeem(
        &self,
        cluster: &ClusterHandle,
        user: &str,
    ) -> Result<Option<String>, ApiError> {
        let expires = clock::unix_time().as_secs() + SESSION_SECONDS;
        add(cluster, user, SignInKind::Session, expires, Some(self)).await
    }

    /// Ends a session.
    pub(super) async fn revoke(self, cluster: &ClusterHandle, user: &str) -> Result<(), ApiError> {
        let removed = cluster
            .records
            .change_user(user, |user| self.take_from(&mut user.sign_ins))
            .await;
        removed.map_err(|error| ApiError::registry("signing out", &error))?;
        let _ = timeout(MAX_LAG, self.ended(cluster.clone())).await;
        Ok(())
    }

    /// Removes the secret from a user's sign-ins. Returns whether it was among them.
    fn take_from(&self, all: &mut Vec<SignIn>) -> bool {
        all.extract_if(.., |sign_in| self.is(sign_in)).count() > 0
    }
}

/// Returns the secret of a new link. `None` if there is no such user.
pub(crate) async fn invite(
    cluster: &ClusterHandle,
    user: &str,
    expires: u64,
) -> Result<Option<String>, ApiError> {
    add(cluster, user, SignInKind::Link, expires, None).await
}

/// Adds a link or a session, and returns its secret. The same write removes `replaced`, so two
/// browsers cannot use one link. Writes nothing and returns `None` if `replaced` or the user is
/// gone.
async fn add(
    cluster: &ClusterHandle,
    user: &str,
    kind: SignInKind,
    expires: u64,
    replaced: Option<&Secret>,
) -> Result<Option<String>, ApiError> {
    let text = Uuid::new_v4().simple().to_string();
    let (new, now) = (Secret::new(kind, &text), clock::unix_time().as_secs());
    let added = cluster.records.change_user(user, |user| {
        let all = &mut user.sign_ins;
        all.retain(|sign_in| now < sign_in.expires);
        if all.iter().filter(|sign_in| sign_in.kind == kind).count() >= MAX_PER_KIND
            && let Some(oldest) = all.iter().position(|sign_in| sign_in.kind == kind)
        {
            all.remove(oldest);
        }
        all.push(SignIn {
            kind,
            secret_hash: new.hash.clone(),
            expires,
        });
        // false discards all of these changes
        replaced.is_none_or(|secret| secret.take_from(all))
    });
    if !added
        .await
        .map_err(|error| ApiError::registry("signing in", &error))?
    {
        return Ok(None);
    }
    let mut list = cluster.access_list.subscribe();
    let _ = timeout(MAX_LAG, list.wait_for(|list| new.find(list).is_some())).await;
    Ok(Some(text))
}
