//! The messages that ssh prints on stderr while it connects.
//!
//! Prompts are shown at once. Other messages are held back: if the connection fails, the last one
//! becomes the error.

use std::sync::{Arc, Mutex};

use terminal::output;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::task::JoinHandle;

use super::SshError;

/// The stderr of an ssh process. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct SshStderr(Arc<Mutex<Messages>>);

#[derive(Debug, Default)]
struct Messages {
    /// Text that has not been shown.
    held_back: String,
    /// Whether new text is shown at once.
    is_connected: bool,
}

impl SshStderr {
    /// Reads `stderr` until it ends.
    pub(super) fn read(
        &self,
        mut stderr: impl AsyncRead + Unpin + Send + 'static,
    ) -> JoinHandle<()> {
        let messages = self.clone();
        os::task::spawn(async move {
            let mut chunk = [0; 4096];
            while let Ok(length @ 1..) = stderr.read(&mut chunk).await {
                messages.receive(&String::from_utf8_lossy(&chunk[..length]));
            }
        })
    }

    fn receive(&self, text: &str) {
        let Ok(mut messages) = self.0.lock() else {
            return;
        };
        messages.held_back += &text.replace('\r', "");
        let is_prompt = !messages.held_back.ends_with('\n');
        if messages.is_connected || is_prompt {
            output::eprint_raw(&std::mem::take(&mut messages.held_back));
        }
    }

    /// Shows all messages, and new ones at once.
    pub(super) fn show(&self) {
        let Ok(mut messages) = self.0.lock() else {
            return;
        };
        messages.is_connected = true;
        output::eprint_raw(&std::mem::take(&mut messages.held_back));
    }

    /// The reason for which ssh failed. Shows all other messages.
    pub(super) fn failure_reason(&self) -> String {
        let held_back = match self.0.lock() {
            Ok(mut messages) => std::mem::take(&mut messages.held_back),
            Err(_) => String::new(),
        };
        let (others, reason) = split_reason(&held_back);
        output::eprint_raw(&others);
        reason
    }
}

/// Messages that ssh prints after the real cause when a connection through a bastion fails. They
/// serve as the reason only if there is no other message.
const CONSEQUENCES: [&str; 3] = [
    "Connection closed by ",
    "kex_exchange_identification: ",
    "banner exchange: ",
];

/// The last message when the host key is rejected.
const HOST_KEY_REJECTED: &str = "Host key verification failed.";

/// Splits the messages of a failed ssh into those to show, and the reason for the failure.
fn split_reason(text: &str) -> (String, String) {
    let is_consequence = |line: &str| CONSEQUENCES.iter().any(|start| line.starts_with(start));
    let lines: Vec<&str> = text.lines().filter(|line| !line.is_empty()).collect();
    let mut messages: Vec<&str> = lines
        .iter()
        .copied()
        .filter(|line| !is_consequence(line))
        .collect();
    let Some(last) = messages.pop().or(lines.last().copied()) else {
        return (String::new(), "ssh exited without a message".to_owned());
    };
    let key_has_changed = text.contains("IDENTIFICATION HAS CHANGED");
    let reason = match last {
        HOST_KEY_REJECTED if key_has_changed => {
            "ssh: handshake failed: host key mismatch".to_owned()
        }
        HOST_KEY_REJECTED => "ssh: handshake failed: unauthorized host".to_owned(),
        _ => explain(last),
    };
    if last == HOST_KEY_REJECTED {
        // fleet 1.0 also prints this line
        messages.push(last);
    }
    // ends the line of a prompt that has been shown
    let mut shown = if text.starts_with('\n') {
        "\n".to_owned()
    } else {
        String::new()
    };
    for message in messages {
        shown += &format!("{message}\n");
    }
    (shown, reason)
}

/// Replaces a message of ssh with that of fleet 1.0, or adds a remedy.
fn explain(message: &str) -> String {
    if message.starts_with("Stdio forwarding request failed") {
        return "ssh: rejected: connect failed (the bastion of --tunnel cannot reach the machine)"
            .to_owned();
    }
    if message.ends_with(" timed out") || message.contains(" timed out during ") {
        return SshError::TimedOut.to_string();
    }
    if !message.contains("Permission denied") {
        return message.to_owned();
    }
    if std::env::var_os("SSH_AUTH_SOCK").is_some_and(|socket| !socket.is_empty()) {
        format!("{message} \"ssh-add -l\" lists the keys of your SSH agent.")
    } else {
        format!(
            "{message} SSH_AUTH_SOCK environment variable is not set. Verify ssh-agent is running."
        )
    }
}

#[cfg(test)]
mod tests {
    use super::split_reason;

    #[test]
    fn the_last_message_is_the_reason() {
        let (shown, reason) =
            split_reason("Welcome.\nssh: connect to host h port 22: No route to host\n");
        assert_eq!(shown, "Welcome.\n");
        assert_eq!(reason, "ssh: connect to host h port 22: No route to host");
    }

    #[test]
    fn the_message_of_the_bastion_is_the_reason() {
        let (shown, reason) = split_reason(
            "Stdio forwarding request failed: Session open refused by peer\n\
             kex_exchange_identification: Connection closed by remote host\n\
             Connection closed by UNKNOWN port 65535\n",
        );
        assert_eq!(shown, "");
        assert_eq!(
            reason,
            "ssh: rejected: connect failed (the bastion of --tunnel cannot reach the machine)"
        );
        let (_, reason) = split_reason("Connection closed by 10.0.0.1 port 22\n");
        assert_eq!(reason, "Connection closed by 10.0.0.1 port 22");
    }

    #[test]
    fn messages_after_a_prompt_start_on_a_new_line() {
        let (shown, _) = split_reason("\nHost key verification failed.\n");
        assert_eq!(shown, "\nHost key verification failed.\n");
    }

    #[test]
    fn the_warning_about_a_changed_key_is_shown() {
        let warning =
            "@ WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED! @\nHost key verification failed.\n";
        let (shown, reason) = split_reason(warning);
        assert_eq!(shown, warning);
        assert_eq!(reason, "ssh: handshake failed: host key mismatch");
    }
}
