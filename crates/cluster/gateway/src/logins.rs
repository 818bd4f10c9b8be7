//! Checks tokens, and remembers the valid ones for some seconds.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::error::Error;
use crate::{Login, Token};

/// For how long a valid token is not checked again.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The number of unknown tokens that are checked at a time. It bounds what strangers cost the store.
const MAX_FIRST_CHECKS: usize = 2;

/// Knows the passwords of the logins.
pub trait Passwords: Send + Sync {
    /// Whether a token [matches](Token::matches) a password of its login.
    fn accepts<'a>(&'a self, token: &'a Token) -> BoxFuture<'a, Result<bool, Unavailable>>;
}

/// The passwords cannot be read now.
#[derive(Debug)]
pub struct Unavailable;

/// The logins that have used this machine.
pub(crate) struct Logins {
    passwords: Arc<dyn Passwords>,
    known: Mutex<Known>,
    first_checks: Semaphore,
}

#[derive(Default)]
struct Known {
    /// When each valid token was last checked.
    tokens: HashMap<Token, Instant>,
    logins: HashMap<String, Arc<Login>>,
}

impl Logins {
    pub(crate) fn new(passwords: Arc<dyn Passwords>) -> Self {
        Logins {
            passwords,
            known: Mutex::default(),
            first_checks: Semaphore::new(MAX_FIRST_CHECKS),
        }
    }

    /// Returns the login of a token; `None` if the token is not valid.
    pub(crate) async fn check(&self, token: &Token) -> Result<Option<Arc<Login>>, Error> {
        let checked = self.known.lock().tokens.get(token).copied();
        if checked.is_none_or(|time| time.elapsed() >= CHECK_INTERVAL) {
            // a known token does not wait behind those of strangers
            let _turn = match checked {
                Some(_) => None,
                None => self.first_checks.acquire().await.ok(),
            };
            let now = Instant::now();
            let is_valid = self.passwords.accepts(token).await;
            if !is_valid.map_err(|Unavailable| Error::Unavailable)? {
                self.known.lock().tokens.remove(token);
                return Ok(None);
            }
            self.known.lock().tokens.insert(token.clone(), now);
        }
        let (mut known, name) = (self.known.lock(), token.login());
        let login = known.logins.entry(name.to_owned());
        let login = login.or_insert_with(|| Arc::new(Login::new(name)));
        Ok(Some(login.clone()))
    }
}
