//! Tells fleetd when the machine's interfaces change, and for which addresses it has lost the network.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use crate::netlink::Monitor;
use crate::{AddressFiles, Interfaces};

/// How long an address may be without its interface before its unit moves. A network manager needs less
/// to configure an interface again.
const PATIENCE: Duration = Duration::from_secs(3);

/// Changes within this time count as one.
const SETTLE_TIME: Duration = Duration::from_millis(100);

/// Follows the interfaces of this machine.
pub struct NetworkWatch {
    files: AddressFiles,
    monitor: Monitor,
    /// The needed addresses that have no interface, and when the patience ends for each.
    deadlines: BTreeMap<IpAddr, Instant>,
    checked_at: Instant,
}

impl NetworkWatch {
    /// Starts to follow the interfaces. `files` tell which addresses the units need.
    ///
    /// # Errors
    /// The kernel refuses the socket.
    pub fn start(files: AddressFiles) -> io::Result<NetworkWatch> {
        Ok(NetworkWatch {
            files,
            monitor: Monitor::start()?,
            deadlines: BTreeMap::new(),
            checked_at: Instant::now(),
        })
    }

    /// Waits until an interface or the result of [`unusable_addresses`](Self::unusable_addresses) may
    /// have changed.
    pub async fn changed(&self) {
        let deadlines = self.deadlines.values().filter(|it| **it > self.checked_at);
        let deadline = deadlines.min().copied();
        tokio::select! {
            // after an error, the caller reads the interfaces all the same
            _ = self.monitor.changed() => {}
            () = sleep_until(deadline.unwrap_or(self.checked_at)), if deadline.is_some() => {}
        }
        sleep(SETTLE_TIME).await;
    }

    /// Returns the addresses that units need, and that have had no interface with a carrier for some
    /// seconds.
    pub fn unusable_addresses(&mut self, interfaces: &Interfaces) -> BTreeSet<IpAddr> {
        let now = Instant::now();
        let needed = self.files.needed().into_iter();
        let unusable = needed.filter(|address| interfaces.select(address).is_err());
        let deadline = |ip| (ip, *self.deadlines.get(&ip).unwrap_or(&(now + PATIENCE)));
        self.deadlines = unusable.map(|address| deadline(address.ip())).collect();
        self.checked_at = now;
        let overdue = self.deadlines.iter().filter(|(_, it)| **it <= now);
        overdue.map(|(ip, _)| *ip).collect()
    }

    /// Restarts the time for which a missing interface is tolerated.
    pub fn reset(&mut self) {
        self.deadlines.clear();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::Grant;

    #[tokio::test(start_paused = true)]
    async fn address_is_unusable_when_the_loss_of_its_network_lasts() {
        let directory = tempfile::tempdir().unwrap();
        let files = AddressFiles::new(directory.path());
        let grant = Grant {
            address: "10.0.0.50/24".parse().unwrap(),
            start_first: false,
            until: Duration::ZERO,
        };
        files.grant(&grant).unwrap();
        let mut watch = NetworkWatch::start(files).unwrap();
        let mut unusable_at = Vec::new();
        for second in 0..10 {
            let own = if [2, 8].contains(&second) {
                "10.0.0.7/24"
            } else {
                ""
            };
            let unusable = watch.unusable_addresses(&Interfaces::example(&[own]));
            unusable_at.extend(unusable.get(&grant.address.ip()).map(|_| second));
            sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(unusable_at, [6, 7]);
    }
}
