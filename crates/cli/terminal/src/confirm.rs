//! Asks for confirmation.

use std::io::IsTerminal;

use anyhow::{Context, ensure};

use crate::output;

/// Asks a question on the terminal.
///
/// # Errors
/// If stdin is not a terminal, or the answer is not yes.
pub fn ask(question: &str) -> anyhow::Result<()> {
    let stdin = std::io::stdin();
    ensure!(
        stdin.is_terminal(),
        "this command asks for confirmation: run it on a terminal or with --yes"
    );
    output::eprint_raw(&format!("{question} [y/N] "));
    let mut answer = String::new();
    stdin
        .read_line(&mut answer)
        .context("cannot read the answer")?;
    ensure!(is_yes(&answer), "Cancelled; the cluster is unchanged");
    Ok(())
}

/// Whether the answer is yes.
pub fn is_yes(line: &str) -> bool {
    matches!(line.trim().to_ascii_lowercase().as_str(), "yes" | "y")
}

#[cfg(test)]
mod tests {
    use super::is_yes;

    #[test]
    fn accepted_answers() {
        for line in ["yes", "y", "YES", " yes\r"] {
            assert!(is_yes(line), "{line:?}");
        }
        for line in ["", "no", "yes please", "n"] {
            assert!(!is_yes(line), "{line:?}");
        }
    }
}
