//! The command with which a machine runs the health check of a container.

/// The part of a command between podman with its options and the container.
pub(crate) const RUN: &str = " healthcheck run ";

/// Its arguments are the container, and podman with its options.
const UNLESS_PAUSED: &str = "/bin/sh -c '\"$$@\" healthcheck run \"$$0\" || { s=$$?; \
    test \"$$(\"$$@\" container inspect --format={{.State.Status}},{{.State.Health.Status}} \"$$0\" \
    2>/dev/null)\" = paused,healthy || exit $$s; }'";

/// Returns the command for `HealthCheck=`. podman refuses to check a paused container, which stays
/// healthy: a restart would end the pause, for example during a backup.
pub fn check_command(line: &str) -> String {
    match line.split_once(RUN) {
        Some((podman, name)) if podman.starts_with("podman") && !name.contains(' ') => {
            format!("{UNLESS_PAUSED} {name} {podman}")
        }
        _ => line.to_owned(),
    }
}
