//! Limits the journalctl processes that run for clients, in all and for each of them.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use model::limits::JOURNALS;

/// Maximum number of processes.
const MAX_READERS: usize = 512;

/// The number of processes by client.
static READERS: Mutex<BTreeMap<String, usize>> = Mutex::new(BTreeMap::new());

/// Permits one process until it is dropped.
pub(super) struct Reader {
    client: String,
}

impl Reader {
    /// Admits a process for a client, given as messages name it.
    pub(super) fn admit(client: &str) -> io::Result<Reader> {
        let mut readers = lock();
        let own = readers.get(client).copied().unwrap_or(0);
        if own >= JOURNALS.max {
            return Err(io::Error::other(format!(
                "{client} reads {own} journals of this machine, the most that one client may read: end some"
            )));
        }
        if readers.values().sum::<usize>() >= MAX_READERS {
            return Err(io::Error::other(
                "too many journals are being read on this machine: try again later",
            ));
        }
        let client = client.to_owned();
        readers.insert(client.clone(), own + 1);
        Ok(Reader { client })
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut readers = lock();
        match readers.get_mut(&self.client) {
            Some(own) if *own > 1 => *own -= 1,
            _ => drop(readers.remove(&self.client)),
        }
    }
}

fn lock() -> MutexGuard<'static, BTreeMap<String, usize>> {
    READERS.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_client_does_not_keep_others_from_reading() {
        let readers: Vec<_> = (0..JOURNALS.max).map(|_| Reader::admit("eve")).collect();
        assert!(readers.iter().all(Result::is_ok));
        assert!(Reader::admit("eve").is_err());
        assert!(Reader::admit("alice").is_ok());
        drop(readers);
        assert!(Reader::admit("eve").is_ok());
    }
}
