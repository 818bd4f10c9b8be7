//! The frames of `POST /fleet/v2/units/NAME/exec`, whose request and response flow at the same time.
//!
//! A frame is a letter, the length of its content as four bytes in network order, and the content.

use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The greatest content of a frame.
pub const MAX_FRAME_BYTES: usize = 256 << 10;

/// How much input a client may send that the command has not [read](Frame::Read) yet. The server can
/// thus always receive, and notices a lost client even if the command reads nothing.
pub const INPUT_WINDOW: usize = 2 << 20;

/// Each side sends a frame at least this often.
pub const PING_INTERVAL: Duration = Duration::from_secs(5);

/// A connection that is silent for this long is lost.
pub const MAX_SILENCE: Duration = Duration::from_secs(30);

const HEAD_BYTES: usize = 5;

/// What to run.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Start {
    /// The program and its arguments; empty for a shell.
    pub command: Vec<String>,
    /// The terminal that the command gets; without one, it gets pipes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub terminal: Option<Terminal>,
    /// Whether to run it in the container that an ordinary service runs with `docker` or `podman`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub container: bool,
    /// Whether to run it in a new container of a Quadlet, which an update of the unit does not end.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub separate: bool,
}

/// The terminal of a client.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Terminal {
    /// The value of `$TERM`.
    pub name: String,
    /// The size of its window.
    pub size: WindowSize,
}

/// The size of a terminal, in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WindowSize {
    /// The height.
    pub rows: u16,
    /// The width.
    pub columns: u16,
}

/// One message of a client or of the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// The client's first frame.
    Start(Start),
    /// Standard input; empty at its end.
    Input(Vec<u8>),
    /// The client's window has a new size.
    Resize(WindowSize),
    /// Standard output, or the output of the terminal.
    Output(Vec<u8>),
    /// Standard error.
    ErrorOutput(Vec<u8>),
    /// The command has been given this many further bytes of input.
    Read(usize),
    /// The command has ended with this status, or with 128 and a signal. The client disconnects.
    Exit(u8),
    /// The command could not be run, or its result is unknown. The client disconnects.
    Failure(String),
    /// The sender is alive. A frame of a later release is read as this one.
    Ping,
}

impl Start {
    /// The program, without the arguments: they may be secret.
    pub fn program(&self) -> &str {
        self.command.first().map_or("a shell", String::as_str)
    }
}

impl Frame {
    /// The bytes on the connection.
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Frame::Start(start) => json_frame(b's', start),
            Frame::Input(bytes) => frame(b'i', bytes),
            Frame::Resize(size) => json_frame(b'w', size),
            Frame::Output(bytes) => frame(b'o', bytes),
            Frame::ErrorOutput(bytes) => frame(b'e', bytes),
            Frame::Read(bytes) => json_frame(b'r', bytes),
            Frame::Exit(status) => json_frame(b'x', status),
            Frame::Failure(message) => json_frame(b'f', message),
            Frame::Ping => frame(b'p', &[]),
        }
    }

    fn decode(letter: u8, content: &[u8]) -> serde_json::Result<Frame> {
        Ok(match letter {
            b's' => Frame::Start(serde_json::from_slice(content)?),
            b'i' => Frame::Input(content.to_vec()),
            b'w' => Frame::Resize(serde_json::from_slice(content)?),
            b'o' => Frame::Output(content.to_vec()),
            b'e' => Frame::ErrorOutput(content.to_vec()),
            b'r' => Frame::Read(serde_json::from_slice(content)?),
            b'x' => Frame::Exit(serde_json::from_slice(content)?),
            b'f' => Frame::Failure(serde_json::from_slice(content)?),
            _ => Frame::Ping,
        })
    }
}

fn frame(letter: u8, content: &[u8]) -> Vec<u8> {
    // the receiver refuses a frame that is too long
    let length = u32::try_from(content.len()).unwrap_or(u32::MAX);
    [&[letter][..], &length.to_be_bytes(), content].concat()
}

fn json_frame(letter: u8, content: &impl Serialize) -> Vec<u8> {
    frame(letter, &serde_json::to_vec(content).unwrap_or_default())
}

/// Finds the frames in bytes that arrive in any pieces.
#[derive(Debug, Default)]
pub struct Decoder {
    buffer: Vec<u8>,
    /// How much of the buffer has been decoded.
    position: usize,
}

impl Decoder {
    /// Adds received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.drain(..std::mem::take(&mut self.position));
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next frame, once it is complete.
    ///
    /// # Errors
    /// The frame is too long or malformed.
    pub fn pop(&mut self) -> io::Result<Option<Frame>> {
        let rest = &self.buffer[self.position..];
        let Some((&[letter, length @ ..], rest)) = rest.split_first_chunk::<HEAD_BYTES>() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(length) as usize;
        if length > MAX_FRAME_BYTES {
            let message = format!("a frame has {length} bytes; the limit is {MAX_FRAME_BYTES}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        let Some(content) = rest.get(..length) else {
            return Ok(None);
        };
        let frame = Frame::decode(letter, content)?;
        self.position += HEAD_BYTES + length;
        Ok(Some(frame))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_arrive_in_pieces_of_any_size() -> io::Result<()> {
        let sent = [
            Frame::Start(Start {
                command: vec!["psql".to_owned()],
                terminal: Some(Terminal::default()),
                container: true,
                separate: false,
            }),
            Frame::Input(vec![0, 255, b'\n']),
            Frame::Input(Vec::new()),
            Frame::Resize(WindowSize::default()),
            Frame::Ping,
            Frame::Output(vec![1]),
            Frame::ErrorOutput(vec![2]),
            Frame::Read(3),
            Frame::Failure("no".to_owned()),
            Frame::Exit(130),
        ];
        let bytes = Vec::from_iter(sent.iter().flat_map(Frame::encode));
        for size in 1..=bytes.len() {
            let (mut decoder, mut received) = (Decoder::default(), Vec::new());
            for piece in bytes.chunks(size) {
                decoder.push(piece);
                while let Some(frame) = decoder.pop()? {
                    received.push(frame);
                }
            }
            assert_eq!(received, sent);
        }
        Ok(())
    }

    #[test]
    fn a_long_frame_is_refused_before_it_has_arrived() {
        let mut decoder = Decoder::default();
        decoder.push(b"{\"command\":[]}");
        assert!(decoder.pop().is_err());
    }
}
