//! The service that gives this machine an address for as long as fleetd grants it.
//!
//! fleetd writes the grant to a file, and renews it with the machine's lease. The service answers
//! in another file, its report. See [`AddressFiles`].
//!
//! The address is added with a *lifetime*, after which the kernel deletes it even if this process
//! hangs. The service *announces* the address, so that the neighbours send its packets here, and
//! announces it again if another machine uses it.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use os::time::boot_time;
use sd_notify::NotifyState;
use tokio_util::sync::CancellationToken;

use crate::alarm::Alarm;
use crate::announcements::Announcements;
use crate::grant_watch::GrantWatch;
use crate::interfaces::{Interface, Interfaces};
use crate::mac::{Mac, format_mac};
use crate::neighbours::Neighbours;
use crate::netlink::{self, Change, Monitor, Placement};
use crate::plan;
use crate::{AddressFiles, Grant, Report};

/// The `problem` of a report when nothing is wrong.
const NO_PROBLEM: &str = "";
/// Pause before another attempt to add the address.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long the service waits for fleetd to ask for the address, such as after a manual start.
const UNWANTED_TIMEOUT: Duration = Duration::from_secs(10);
/// An address that is back within this time is added without a search for other users, as when a network
/// manager configures the interface again.
const BRIEF_ABSENCE: Duration = Duration::from_secs(1);

/// Gives this machine an address while fleetd grants it, until `stop` is cancelled.
///
/// # Errors
/// The kernel refuses a socket, or fleetd does not ask for the address.
#[boxed::future]
pub async fn hold(files: AddressFiles, ip: IpAddr, stop: CancellationToken) -> io::Result<()> {
    let (grants, interfaces) = (GrantWatch::start(files.directory())?, Monitor::start()?);
    let alarm = Alarm::new()?;
    let mut holder = Holder {
        files,
        ip,
        held: None,
        interrupted: None,
        is_ready: false,
        started_at: boot_time(),
    };
    let work = async {
        loop {
            let next_step = holder.step().await?;
            tokio::select! {
                changed = grants.changed(ip) => changed?,
                changed = interfaces.changed() => changed?,
                elapsed = alarm.wait_until(next_step) => elapsed?,
                () = holder.other_user_noticed() => {}
            }
        }
    };
    let ended = tokio::select! {
        ended = work => ended,
        () = stop.cancelled() => Ok(()),
    };
    holder.remove(NO_PROBLEM)?;
    ended
}

struct Holder {
    files: AddressFiles,
    ip: IpAddr,
    held: Option<Held>,
    /// From which interface and when the address was last removed, although it was granted.
    interrupted: Option<Interruption>,
    /// Whether systemd has been told that the service is ready, which lets the unit start.
    is_ready: bool,
    started_at: Duration,
}

#[derive(Debug)]
struct Interruption {
    interface: u32,
    removed_at: Duration,
}

/// The address while the machine has it.
struct Held {
    placement: Placement,
    /// The grant that the lifetime is derived from.
    grant: Grant,
    /// When the lifetime must be set again, although the grant is the same.
    renew_at: Duration,
    neighbours: Neighbours,
    announcements: Announcements,
}

impl Holder {
    /// Does what is due, and returns when the next step is if nothing changes before.
    async fn step(&mut self) -> io::Result<Duration> {
        let grant = self.files.read_grant(self.ip);
        // the unit starts when this service is ready; with `MoveOrder=start-first`, it does not
        // wait for the address
        if grant.as_ref().is_some_and(|grant| grant.start_first) {
            self.notify_ready();
        }
        let is_unwanted =
            grant.is_none() && !self.is_ready && boot_time() > self.started_at + UNWANTED_TIMEOUT;
        if is_unwanted {
            return Err(io::Error::other(
                "fleetd does not run a unit with this address; use \"fleetctl start\"",
            ));
        }
        let Some(grant) = grant.filter(|grant| grant.is_valid(boot_time())) else {
            self.remove(NO_PROBLEM)?;
            return Ok(boot_time() + RETRY_PAUSE);
        };
        let followed = self.follow(&grant).await;
        if let Err(error) = &followed {
            let problem = format!("cannot add {}: {error}", self.ip);
            self.report(self.files.report(self.ip).added, &problem)?;
        }
        let next = match &self.held {
            Some(held) if followed.is_ok() => held.renew_at.min(held.announcements.next()),
            _ => boot_time() + RETRY_PAUSE,
        };
        Ok(next.min(grant.removal_time()))
    }

    /// Gives the machine the address, or removes it and reports why the machine cannot have it.
    async fn follow(&mut self, grant: &Grant) -> io::Result<()> {
        let ip = self.ip;
        let interfaces = Interfaces::read(&self.files)?;
        if interfaces.is_own(ip) {
            return self.remove(&format!(
                "{ip} is this machine's own address; choose an unused one"
            ));
        }
        let interface = match interfaces.select(&grant.address) {
            Ok(interface) => interface,
            Err(refusal) => {
                if let Some(held) = &self.held {
                    self.interrupted = Some(Interruption {
                        interface: held.placement.interface,
                        removed_at: boot_time(),
                    });
                }
                return self.remove(&format!("this machine {refusal}"));
            }
        };
        let placement = Placement::new(&grant.address, interface);
        let previous = self.held.as_ref().map(|held| held.placement);
        if previous.is_some_and(|previous| previous.interface != placement.interface) {
            self.remove(NO_PROBLEM)?;
        }
        if self.held.is_none() {
            return self.add(grant, interface, &interfaces).await;
        }
        self.renew(grant, placement, &interfaces)?;
        self.announce();
        Ok(())
    }

    /// Adds the address, unless another machine has it. Takes it over if an earlier process of this
    /// service has left it.
    async fn add(
        &mut self,
        grant: &Grant,
        interface: &Interface,
        interfaces: &Interfaces,
    ) -> io::Result<()> {
        let ip = self.ip;
        let neighbours = Neighbours::open(ip, interface, interfaces.macs())?;
        let is_already_present = interfaces
            .of_unit(ip)
            .any(|it| it.interface == interface.index);
        let was_briefly_absent = self.interrupted.take().is_some_and(|absence| {
            absence.interface == interface.index && boot_time() < absence.removed_at + BRIEF_ABSENCE
        });
        if !is_already_present
            && !was_briefly_absent
            && let Some(mac) = neighbours.find_user().await?
        {
            return self.remove(&in_use(ip, mac));
        }
        let placement = Placement::new(&grant.address, interface);
        let must_renew = true;
        let changes = plan::changes(ip, Some(placement), must_renew, interfaces);
        let Some(renew_at) = self.apply(&changes)? else {
            return Ok(());
        };
        println!("added {ip} to {}", interface.name);
        self.held = Some(Held {
            placement,
            grant: grant.clone(),
            renew_at,
            neighbours,
            announcements: Announcements::default(),
        });
        self.announce();
        self.notify_ready();
        Ok(())
    }

    /// Renews the lifetime of the address, and undoes what other programs have done to it.
    fn renew(
        &mut self,
        grant: &Grant,
        placement: Placement,
        interfaces: &Interfaces,
    ) -> io::Result<()> {
        let is_current = self.held.as_ref().is_some_and(|held| {
            held.grant == *grant && held.placement == placement && boot_time() < held.renew_at
        });
        let changes = plan::changes(self.ip, Some(placement), !is_current, interfaces);
        if changes.is_empty() {
            return self.report(true, NO_PROBLEM);
        }
        let renew_at = self.apply(&changes)?;
        let Some(held) = &mut self.held else {
            return Ok(());
        };
        let Some(renew_at) = renew_at else {
            // the grant is about to end, and only a new grant can extend the lifetime
            held.renew_at = Duration::MAX;
            return Ok(());
        };
        held.renew_at = renew_at;
        if held.placement != placement {
            netlink::delete_route(&held.placement)?;
        }
        (held.placement, held.grant) = (placement, grant.clone());
        if interfaces.of_unit(self.ip).next().is_none() {
            println!("added {} again, which was deleted", self.ip);
            held.announcements = Announcements::default();
        }
        Ok(())
    }

    /// Makes changes that add the address. Returns when its lifetime must be set again; none if the grant
    /// is too short for a lifetime by now, and nothing was changed.
    fn apply(&self, changes: &[Change]) -> io::Result<Option<Duration>> {
        self.files.with_lifetime(self.ip, |lifetime| {
            let Some(lifetime) = lifetime else {
                return Ok(None);
            };
            // report first, so that the address is known to be a unit's even if this process dies
            // after adding it
            self.report(true, NO_PROBLEM)?;
            for change in changes {
                netlink::apply(change, lifetime.seconds)?;
            }
            Ok(Some(lifetime.renew_at))
        })
    }

    /// Sends the announcement that is due.
    fn announce(&mut self) {
        let now = boot_time();
        let Some(held) = self
            .held
            .as_mut()
            .filter(|it| it.announcements.next() <= now)
        else {
            return;
        };
        // Check the grant again. If this process was paused, another machine may have the address
        // by now, and an announcement would draw its packets here.
        let grant = self.files.read_grant(self.ip);
        if grant.is_some_and(|grant| grant.is_valid(boot_time())) {
            // the next step notices an interface that has lost its carrier
            let _ = held.neighbours.announce();
        }
        held.announcements.sent(now);
    }

    /// Waits until another machine uses the address, and schedules an announcement that draws the
    /// packets back here.
    async fn other_user_noticed(&mut self) {
        let Some(held) = &mut self.held else {
            return std::future::pending().await;
        };
        loop {
            match held.neighbours.other_user().await {
                Ok(mac) if held.announcements.defend(boot_time()) => {
                    eprintln!("{}: announcing it again", in_use(self.ip, mac));
                    return;
                }
                Ok(_) => {}
                // the interface went down, and the next step listens again
                Err(_) => return std::future::pending().await,
            }
        }
    }

    /// Removes the address, if this process or an earlier one has added it. `problem` is the reason; it is
    /// empty if the machine has no right to the address.
    fn remove(&mut self, problem: &str) -> io::Result<()> {
        if self.files.report(self.ip).added {
            let interfaces = Interfaces::read(&self.files)?;
            let must_renew = false;
            for change in plan::changes(self.ip, None, must_renew, &interfaces) {
                netlink::apply(&change, 0)?;
            }
            println!("removed {}", self.ip);
        }
        self.held = None;
        self.report(false, problem)
    }

    /// Tells fleetd whether the address may have been added, and what the problem is (empty for
    /// none). A new problem also goes to systemd and the journal.
    fn report(&self, added: bool, problem: &str) -> io::Result<()> {
        let (previous, report) = (self.files.report(self.ip), Report::new(added, problem));
        if previous.problem != problem {
            notify(&NotifyState::Status(problem));
            if !problem.is_empty() {
                eprintln!("{problem}");
            }
        }
        if previous == report {
            return Ok(());
        }
        self.files.write_report(self.ip, &report)
    }

    fn notify_ready(&mut self) {
        if !self.is_ready {
            self.is_ready = true;
            notify(&NotifyState::Ready);
        }
    }
}

fn in_use(ip: IpAddr, mac: Mac) -> String {
    let mac = format_mac(mac);
    format!("{ip} is in use by the machine with the MAC address {mac}")
}

fn notify(state: &NotifyState<'_>) {
    // systemd is not there in tests
    let _ = sd_notify::notify(std::slice::from_ref(state));
}
