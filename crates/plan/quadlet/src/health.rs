//! The command with which a machine runs the health check of a container.

/// The middle of `podman [OPTIONS] healthcheck run CONTAINER`.
pub(crate) const RUN: &str = " healthcheck run ";

/// A script that runs the check, and ignores its failure if the container is paused and healthy.
/// `$0` is the container, and `$@` is podman with its options.
const UNLESS_PAUSED: &str = "/bin/sh -c '\"$$@\" healthcheck run \"$$0\" || { s=$$?; \
    test \"$$(\"$$@\" container inspect --format={{.State.Status}},{{.State.Health.Status}} \"$$0\" \
    2>/dev/null)\" = paused,healthy || exit $$s; }'";

/// Wraps a `podman healthcheck run` so that a paused container stays healthy. Other commands stay
/// as they are. podman refuses to check a paused container, and a restart for that failure would
/// end the pause, for example during a backup.
pub fn check_command(line: &str) -> String {
    match line.split_once(RUN) {
        Some((podman, name)) if podman.starts_with("podman") && !name.contains(' ') => {
            format!("{UNLESS_PAUSED} {name} {podman}")
        }
        _ => line.to_owned(),
    }
}
