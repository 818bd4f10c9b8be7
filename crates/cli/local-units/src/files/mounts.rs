//! Finds services that mount file systems, which `Files=` would hide from their machine.
//!
//! A service with `Files=` gets a mount namespace of its own, unless it sets `PrivateMounts=no`.

use unitfile::UnitFile;

use super::{FileType, LocalTree};
use crate::local_file::{self, MAX_SOURCE_BYTES};

/// The words of commands that mount something for other programs.
const COMMANDS: [&[&str]; 11] = [
    &["mount"],
    &["ip", "netns", "add"],
    &["bindfs"],
    &["dockerd"],
    &["gcsfuse"],
    &["gocryptfs"],
    &["mergerfs"],
    &["mount-s3"],
    &["rclone", "mount"],
    &["s3fs"],
    &["sshfs"],
];

/// The words of a shell after which a command begins.
const KEYWORDS: [&str; 9] = [
    "!", "-c", "do", "else", "exec", "if", "sudo", "then", "until",
];

/// Returns a warning if a command of a service mounts something, or a script that it names.
pub(super) fn warning(file: &UnitFile, tree: &LocalTree) -> Option<String> {
    if file.values("Service", "PrivateMounts").next().is_some() {
        return None;
    }
    // a command with `+` runs outside of the namespace
    let commands = file.section("Service");
    let commands = commands
        .filter(|option| option.name.starts_with("ExecStart") && !option.value.starts_with('+'));
    let commands = Vec::from_iter(
        commands.map(|option| option.value.trim_start_matches(['-', '@', '!', ':'])),
    );
    let scripts = tree.types.iter().filter(|(path, kind)| {
        matches!(kind, FileType::Script(_))
            && commands.iter().any(|command| command.contains(*path))
    });
    let mut scripts = scripts.filter_map(|(path, _)| {
        let content = tree.manifest.entries().get(path)?.content()?;
        local_file::read_found(tree.sources.get(&content.digest)?, MAX_SOURCE_BYTES).ok()
    });
    let command = commands.iter().copied().find_map(mounting_command);
    let command = command.or_else(|| {
        scripts.find_map(|script| mounting_command(&String::from_utf8_lossy(&script)))
    })?;
    Some(format!(
        "Files= gives it a mount namespace, so its machine does not see what \"{command}\" mounts; \
         set PrivateMounts=no in [Service], or PrivateMounts=yes if that is intended"
    ))
}

/// Returns the first of [`COMMANDS`] that a command line or a script runs: `rclone mount` for
/// `sh -c 'exec /usr/bin/rclone mount a: /mnt'`.
fn mounting_command(text: &str) -> Option<String> {
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    let mut commands = lines.flat_map(|line| line.split([';', '&', '|', '(']));
    commands.find_map(|command| {
        let words = command
            .split_whitespace()
            .map(|word| word.trim_matches(['"', '\'']));
        let words = Vec::from_iter(words.map(|word| word.rsplit('/').next().unwrap_or(word)));
        let mut parts = words.split(|word| KEYWORDS.contains(word));
        // without arguments, mount only lists
        let known = |part: &[&str]| {
            COMMANDS
                .iter()
                .find(|mounting| part.starts_with(mounting) && part != ["mount"])
        };
        Some(parts.find_map(known)?.join(" "))
    })
}

#[cfg(test)]
mod tests {
    use super::mounting_command;

    #[test]
    fn only_a_command_counts() {
        for (text, expected) in [
            ("mkdir /a; mount -t tmpfs a /a", Some("mount")),
            (
                "sh -c 'exec /usr/bin/rclone mount a: /a'",
                Some("rclone mount"),
            ),
            ("# a; mount a\necho cannot mount it\nmount | grep a", None),
        ] {
            assert_eq!(mounting_command(text).as_deref(), expected, "{text}");
        }
    }
}
