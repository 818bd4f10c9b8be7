//! The buffer in which the library builds a message. Its own needs a feature with further dependencies.

use std::convert::Infallible;

use domain::base::wire::Composer;
use domain::dep::octseq::{OctetsBuilder, Truncate};

#[derive(Default)]
pub(super) struct Buffer(pub(super) Vec<u8>);

impl Composer for Buffer {}

impl OctetsBuilder for Buffer {
    type AppendError = Infallible;

    fn append_slice(&mut self, slice: &[u8]) -> Result<(), Infallible> {
        self.0.extend_from_slice(slice);
        Ok(())
    }
}

impl Truncate for Buffer {
    fn truncate(&mut self, length: usize) {
        self.0.truncate(length);
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl AsMut<[u8]> for Buffer {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.0
    }
}
