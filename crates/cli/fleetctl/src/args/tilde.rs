//! Tilde expansion: `~` and `~user` at the start of a path.

use std::path::PathBuf;

use nix::unistd::User;

/// Replaces `~` or `~user` with the home directory. Returns the path unchanged if there is no such
/// user.
pub(crate) fn expand(path: &str) -> PathBuf {
    try_expand(path).unwrap_or_else(|| path.into())
}

fn try_expand(path: &str) -> Option<PathBuf> {
    let after_tilde = path.strip_prefix('~')?;
    let (user, rest) = after_tilde.split_once('/').unwrap_or((after_tilde, ""));
    let home = if user.is_empty() {
        std::env::home_dir()
    } else {
        User::from_name(user).ok()?.map(|user| user.dir)
    };
    Some(home?.join(rest))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::expand;

    #[test]
    fn a_tilde_becomes_a_home_directory() {
        assert_eq!(expand("~root/keys"), Path::new("/root/keys"));
        assert_eq!(expand("/etc/~keys"), Path::new("/etc/~keys"));
        assert_eq!(
            expand("~no-such-user/keys"),
            Path::new("~no-such-user/keys")
        );
        assert!(expand("~/keys").ends_with("keys") && !expand("~/keys").starts_with("~"));
    }
}
