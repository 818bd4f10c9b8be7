//! The service that gives this machine an address for as long as fleetd grants it.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use fleet::address::UnitAddress;
use sd_notify::NotifyState;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep_until};

use crate::grant_watch::GrantWatch;
use crate::interfaces::{self, Interface};
use crate::neighbours::{self, format_mac};
use crate::netlink::{self, Monitor};
use crate::{AddressFiles, Grant, Report};

/// Pause before another attempt to add the address.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long the service waits for fleetd to ask for the address, such as after a manual start.
const UNWANTED_TIMEOUT: Duration = Duration::from_secs(10);
/// Pauses between announcements: switches and routers may miss some, or forget them. The last one is
/// repeated.
const ANNOUNCEMENT_PAUSES: [Duration; 6] = [
    Duration::from_millis(100),
    Duration::from_millis(400),
    Duration::from_millis(1500),
    Duration::from_secs(5),
    Duration::from_secs(15),
    Duration::from_secs(30),
];

/// Gives this machine an address while fleetd grants it, until the process gets SIGTERM.
///
/// # Errors
/// The kernel refuses a socket, or fleetd does not ask for the address.
pub async fn hold(files: AddressFiles, ip: IpAddr) -> io::Result<()> {
    let mut terminated = signal(SignalKind::terminate())?;
    let (grants, addresses) = (GrantWatch::start(files.directory())?, Monitor::start()?);
    let mut holder = Holder::new(files, ip);
    let work = async {
        loop {
            let next_step = holder.step().await?;
            tokio::select! {
                changed = grants.changed(ip) => changed?,
                changed = addresses.changed() => changed?,
                () = sleep_until(next_step) => {}
            }
        }
    };
    let ended = tokio::select! {
        ended = work => ended,
        _ = terminated.recv() => Ok(()),
    };
    holder.remove()?;
    ended
}

struct Holder {
    files: AddressFiles,
    ip: IpAddr,
    added: Option<Added>,
    report: Report,
    is_ready: bool,
    started_at: Instant,
}

/// The address as it was added.
#[derive(Clone)]
struct Added {
    address: UnitAddress,
    interface: Interface,
    /// The end of the grant that the lifetime is derived from.
    until: Duration,
    announcements: usize,
    next_announcement: Instant,
}

impl Holder {
    fn new(files: AddressFiles, ip: IpAddr) -> Holder {
        Holder {
            report: files.report(ip),
            files,
            ip,
            added: None,
            is_ready: false,
            started_at: Instant::now(),
        }
    }

    /// Does what is due, and returns when the next step is if nothing changes before.
    async fn step(&mut self) -> io::Result<Instant> {
        if self.added.is_some() {
            self.keep()?;
        }
        if self.added.is_none() {
            match self.files.read_grant(self.ip) {
                Some(grant) => self.follow(&grant).await?,
                None if self.is_ready => {}
                None if self.started_at.elapsed() < UNWANTED_TIMEOUT => {}
                None => {
                    return Err(io::Error::other(
                        "fleetd does not run a unit with this address; use \"fleetctl start\"",
                    ));
                }
            }
        }
        Ok(match &self.added {
            Some(added) => added.next_announcement,
            None => Instant::now() + RETRY_PAUSE,
        })
    }

    async fn follow(&mut self, grant: &Grant) -> io::Result<()> {
        if grant.start_first {
            self.ready();
        }
        if grant.lifetime() == 0 {
            return Ok(());
        }
        if let Err(error) = self.add(grant).await {
            return self.set_problem(error.to_string());
        }
        if self.added.is_some() {
            self.ready();
        }
        Ok(())
    }

    /// Adds the address, unless another machine has it.
    async fn add(&mut self, grant: &Grant) -> io::Result<()> {
        let (ip, address) = (self.ip, &grant.address);
        let interface = interfaces::select(address)?;
        if interfaces::have(ip) && !self.report.added {
            let problem = format!("{ip} is this machine's own address; choose an unused one");
            return Err(io::Error::other(problem));
        }
        if let Some(mac) = neighbours::find_user(ip, &interface).await? {
            let mac = format_mac(mac);
            let problem = format!("{ip} is in use by the machine with the MAC address {mac}");
            return Err(io::Error::other(problem));
        }
        let report = Report {
            added: true,
            problem: String::new(),
        };
        // the grant may have ended during the search
        let added = self.files.with_lifetime(ip, |lifetime| {
            if lifetime > 0 {
                self.files.write_report(ip, &report)?;
                netlink::add(address.network, interface.index(), lifetime)?;
            }
            Ok(lifetime > 0)
        });
        if !added? {
            return Ok(());
        }
        self.report = report;
        println!("added {address}");
        self.added = Some(Added {
            address: address.clone(),
            interface,
            until: grant.until,
            announcements: 0,
            next_announcement: Instant::now(),
        });
        self.keep()
    }

    /// Renews the lifetime of the address, and adds the address again if another program has deleted
    /// it.
    fn keep(&mut self) -> io::Result<()> {
        let Some(mut added) = self.added.clone() else {
            return Ok(());
        };
        let until = self.files.read_grant(self.ip).map(|grant| grant.until);
        let is_deleted = !interfaces::have(self.ip);
        if is_deleted || until != Some(added.until) {
            let renewed = self.files.with_lifetime(self.ip, |lifetime| {
                if lifetime > 0 {
                    netlink::add(added.address.network, added.interface.index(), lifetime)?;
                }
                Ok(lifetime > 0)
            });
            match renewed {
                Ok(true) => added.until = until.unwrap_or_default(),
                Ok(false) => {
                    self.remove()?;
                    println!(
                        "removed {}: the machine has no right to it any more",
                        self.ip
                    );
                    return Ok(());
                }
                // the interface is gone
                Err(error) => {
                    self.added = None;
                    return self.set_problem(error.to_string());
                }
            }
            if is_deleted {
                println!("added {} again, which was deleted", added.address);
                (added.announcements, added.next_announcement) = (0, Instant::now());
            }
        }
        if added.next_announcement <= Instant::now() {
            // the interface may have no connection for the time being
            let _ = neighbours::announce(self.ip, &added.interface);
            let last = ANNOUNCEMENT_PAUSES.len() - 1;
            let pause = ANNOUNCEMENT_PAUSES[added.announcements.min(last)];
            added.next_announcement = Instant::now() + pause;
            added.announcements += 1;
        }
        self.added = Some(added);
        Ok(())
    }

    /// Removes the address, if this service or an earlier one has added it.
    fn remove(&mut self) -> io::Result<()> {
        if let Some(added) = self.added.take() {
            netlink::delete(added.address.network, added.interface.index())?;
            self.report = Report::default();
            self.files.write_report(self.ip, &self.report)?;
        }
        Ok(())
    }

    fn set_problem(&mut self, problem: String) -> io::Result<()> {
        if self.report.problem != problem {
            eprintln!("{problem}");
            notify(&NotifyState::Status(&problem));
            self.report.problem = problem;
            self.files.write_report(self.ip, &self.report)?;
        }
        Ok(())
    }

    fn ready(&mut self) {
        if !self.is_ready {
            self.is_ready = true;
            notify(&NotifyState::Ready);
        }
    }
}

fn notify(state: &NotifyState<'_>) {
    // systemd is not there in tests
    let _ = sd_notify::notify(std::slice::from_ref(state));
}
