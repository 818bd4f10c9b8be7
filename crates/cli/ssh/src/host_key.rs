//! The prompt for unknown host keys.

use std::io::{self, Read};

/// Converts the host key prompt of ssh to that of fleet 1.0. Additional lines are kept. `None` for
/// any other prompt.
pub(super) fn convert_prompt(prompt: &str) -> Option<String> {
    if !prompt.starts_with("The authenticity of host ") {
        return None;
    }
    let (information, question) = prompt.trim_end().rsplit_once('\n')?;
    let lines: Vec<String> = information.lines().map(convert_line).collect();
    Some(format!(
        "{}\n{} ",
        lines.join("\n"),
        question.replace("/[fingerprint]", "")
    ))
}

fn convert_line(line: &str) -> String {
    match line.split_once(" (") {
        // ssh adds the address in parentheses
        Some((host, _)) if host.starts_with("The authenticity of host ") => {
            format!("{host}' can't be established.")
        }
        _ => line.replace(" fingerprint is MD5:", " fingerprint is "),
    }
}

/// Reads one line and not a byte more: the rest of stdin belongs to the remote command.
pub(super) fn read_line(mut input: impl Read) -> io::Result<String> {
    let (mut line, mut byte) = (Vec::new(), [0]);
    while input.read(&mut byte)? == 1 && byte != *b"\n" {
        line.extend(byte);
    }
    Ok(String::from_utf8_lossy(&line).into_owned())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{convert_prompt, read_line};

    #[test]
    fn the_prompt_is_that_of_fleet_1_0() {
        let converted = convert_prompt(
            "The authenticity of host '[10.99.0.11]:2222 ([10.99.0.11]:2222)' can't be established.\n\
             ECDSA key fingerprint is MD5:3d:e1:35.\n\
             This key is not known by any other names.\n\
             Are you sure you want to continue connecting (yes/no/[fingerprint])? ",
        );
        assert_eq!(
            converted.unwrap(),
            "The authenticity of host '[10.99.0.11]:2222' can't be established.\n\
             ECDSA key fingerprint is 3d:e1:35.\n\
             This key is not known by any other names.\n\
             Are you sure you want to continue connecting (yes/no)? "
        );
        let proxied = convert_prompt(
            "The authenticity of host '10.99.0.11 (<no hostip for proxy command>)' can't be established.\nX\nSure (yes/no)? ",
        );
        assert!(
            proxied
                .unwrap()
                .starts_with("The authenticity of host '10.99.0.11' can't be")
        );
        assert_eq!(convert_prompt("Enter passphrase for key 'id': "), None);
    }

    #[test]
    fn only_one_line_is_read() {
        let mut input: &[u8] = b"yes\nrest";
        assert_eq!(read_line(&mut input).unwrap(), "yes");
        assert_eq!(input, b"rest");
        assert_eq!(read_line(&b"yes"[..]).unwrap(), "yes");
        assert_eq!(read_line(&b""[..]).unwrap(), "");
    }
}
