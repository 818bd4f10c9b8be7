//! Splits a stream of bytes into lines of limited length.

use std::io;

use hyper::body::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio_util::bytes::BytesMut;

/// Maximum length of a line. journald limits the messages of programs to 48 KiB by default.
const MAX_LENGTH: usize = 1 << 20;

/// How much is read at once.
const READ_SIZE: usize = 32 << 10;

/// Reads lines.
pub(super) struct LineReader<R> {
    reader: R,
    buffer: BytesMut,
    /// The part of the buffer that has no line break.
    searched: usize,
    /// Whether the beginning of the current line was dropped.
    is_too_long: bool,
}

/// A line of the stream.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Line {
    /// The line with its line break.
    Complete(Bytes),
    /// A line that is longer than the limit.
    TooLong,
}

impl<R: AsyncRead + Unpin> LineReader<R> {
    pub(super) fn new(reader: R) -> Self {
        LineReader {
            reader,
            buffer: BytesMut::new(),
            searched: 0,
            is_too_long: false,
        }
    }

    /// Reads the next line that is not empty. Returns `None` at the end; a line without a line break
    /// is dropped. Cancel safe.
    pub(super) async fn next(&mut self) -> io::Result<Option<Line>> {
        loop {
            let unsearched = &self.buffer[self.searched..];
            if let Some(position) = unsearched.iter().position(|byte| *byte == b'\n') {
                let line = self.buffer.split_to(self.searched + position + 1);
                self.searched = 0;
                match (std::mem::take(&mut self.is_too_long), line.len()) {
                    (true, _) => return Ok(Some(Line::TooLong)),
                    (false, 1) => continue,
                    (false, _) => return Ok(Some(Line::Complete(line.freeze()))),
                }
            }
            if self.buffer.len() > MAX_LENGTH {
                self.buffer.clear();
                self.is_too_long = true;
            }
            self.searched = self.buffer.len();
            self.buffer.reserve(READ_SIZE);
            if self.reader.read_buf(&mut self.buffer).await? == 0 {
                return Ok(None);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn long_lines_are_reported_and_empty_ones_are_skipped() {
        let long = "x".repeat(3 * MAX_LENGTH);
        let text = format!("a\n\n{long}\nb\nincomplete");
        let mut lines = LineReader::new(text.as_bytes());
        let complete = |text: &'static str| Line::Complete(Bytes::from_static(text.as_bytes()));
        let expected = [complete("a\n"), Line::TooLong, complete("b\n")];
        for line in expected {
            assert_eq!(lines.next().await.unwrap(), Some(line));
        }
        assert_eq!(lines.next().await.unwrap(), None);
    }
}
