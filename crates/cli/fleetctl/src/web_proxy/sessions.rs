//! Which browsers may use the page: a link works once, and is exchanged for a cookie.
//!
//! Browsers send a cookie to all ports of a host, also to the servers of other local users. A session is
//! therefore valid only on connections of the local user who has opened it.

use std::collections::HashMap;

use identity::secret_hash;
use uuid::Uuid;

use super::peer::User;

/// Who may use a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    /// Any local user who knows it: the browser of a user who runs `sudo fleetctl`, or an SSH tunnel.
    Anyone,
    /// Only a browser of this user.
    User(User),
}

/// Links and sessions by the hashes of their secrets, so that the time of a lookup reveals nothing.
#[derive(Default)]
pub(super) struct Sessions {
    links: HashMap<String, Audience>,
    sessions: HashMap<String, User>,
}

impl Sessions {
    /// Returns the secret of a new link.
    pub(super) fn invite(&mut self, audience: Audience) -> String {
        insert(&mut self.links, audience)
    }

    /// Exchanges the secret of a link for that of a session. Also returns the audience of the link.
    pub(super) fn redeem(&mut self, link: &str, user: User) -> Option<(String, Audience)> {
        let hash = secret_hash(link);
        let audience = *self.links.get(&hash)?;
        [Audience::Anyone, Audience::User(user)]
            .contains(&audience)
            .then(|| {
                self.links.remove(&hash);
                (insert(&mut self.sessions, user), audience)
            })
    }

    pub(super) fn admits(&self, session: &str, user: User) -> bool {
        self.sessions.get(&secret_hash(session)) == Some(&user)
    }
}

fn insert<T>(secrets: &mut HashMap<String, T>, value: T) -> String {
    let secret = Uuid::new_v4().simple().to_string();
    secrets.insert(secret_hash(&secret), value);
    secret
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_link_works_once_and_only_for_its_user() {
        let (owner, other) = (Some(1000), Some(1001));
        let mut sessions = Sessions::default();
        let link = sessions.invite(Audience::User(owner));
        assert_eq!(sessions.redeem(&link, other), None);
        assert_eq!(sessions.redeem(&link, None), None);
        let (session, _) = sessions.redeem(&link, owner).unwrap();
        assert_eq!(sessions.redeem(&link, owner), None);
        assert!(sessions.admits(&session, owner));
        assert!(!sessions.admits(&session, other) && !sessions.admits(&link, owner));
    }
}
