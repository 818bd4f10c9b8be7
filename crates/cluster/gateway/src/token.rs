//! The names and passwords of logins, and the tokens that stand for them.
//!
//! A token is the login's name and the hash of its password. It therefore works on every machine,
//! outlasts restarts, and ends with its password.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};

/// The end of the name of a credential that is a login.
const SUFFIX: &str = ".store-login";

/// Anyone who reaches the cluster's port can try passwords, so they must be too long to guess.
const MIN_PASSWORD_BYTES: usize = 32;

/// Whether the credential with this name is a login, and its value the password.
pub fn is_login(credential: &str) -> bool {
    // a slash would reach into the keys of another login
    credential.ends_with(SUFFIX) && !credential.contains('/')
}

/// A password could be guessed.
#[derive(Debug, thiserror::Error)]
#[error(
    "the password of a login needs at least {MIN_PASSWORD_BYTES} characters: make one with \"openssl \
     rand -hex 24\""
)]
pub struct ShortPassword;

/// Checks that a value can be the password of a login. White space at its ends does not count.
///
/// # Errors
/// The password is too short.
pub fn check_password(value: &[u8]) -> Result<(), ShortPassword> {
    if value.trim_ascii().len() < MIN_PASSWORD_BYTES {
        return Err(ShortPassword);
    }
    Ok(())
}

/// The token of a request.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Token {
    login: String,
    /// The hash of the token's text, so that the duration of a comparison reveals nothing.
    hash: String,
}

impl Token {
    /// The text that a client sends for this name and password.
    pub(crate) fn text(login: &str, password: &[u8]) -> Result<String, ShortPassword> {
        check_password(password)?;
        Ok(format!("{login}:{}", hash(password.trim_ascii())))
    }

    /// Returns `None` if the text names no login.
    pub(crate) fn parse(text: &str) -> Option<Token> {
        let (login, _) = text.split_once(':')?;
        is_login(login).then(|| Token {
            login: login.to_owned(),
            hash: hash(text.as_bytes()),
        })
    }

    /// The name of the login's credential.
    pub fn login(&self) -> &str {
        &self.login
    }

    /// Whether the token stands for this value of the credential.
    pub fn matches(&self, value: &[u8]) -> bool {
        Token::text(&self.login, value).is_ok_and(|text| hash(text.as_bytes()) == self.hash)
    }
}

fn hash(bytes: &[u8]) -> String {
    STANDARD.encode(digest(&SHA256, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forged_token_does_not_make_a_short_password_count() {
        let forged = format!("db.store-login:{}", hash(b"secret"));
        assert!(Token::parse(&forged).is_some_and(|token| !token.matches(b"secret")));
    }
}
