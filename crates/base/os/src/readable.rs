//! Waits until sockets can be read.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use tokio::io::unix::AsyncFd;

/// Tells when a socket or another file has something to read.
pub struct Readable {
    descriptor: AsyncFd<OwnedFd>,
}

impl Readable {
    /// Follows a file in non-blocking mode.
    #[allow(unsafe_code)]
    pub fn new(file: &impl AsFd) -> io::Result<Readable> {
        let copy = file.as_fd().try_clone_to_owned()?;
        // SAFETY: the descriptor is valid, and nothing else closes or replaces it
        let descriptor = unsafe { AsyncFd::register(copy)? };
        Ok(Readable { descriptor })
    }

    /// Calls `read` whenever there is something to read, until it does not return
    /// [`WouldBlock`](io::ErrorKind::WouldBlock).
    pub async fn read<T>(&self, mut read: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            let mut ready = self.descriptor.readable().await?;
            if let Ok(result) = ready.try_io(|_| read()) {
                return result;
            }
        }
    }
}
