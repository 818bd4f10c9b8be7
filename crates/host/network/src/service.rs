//! The loop of `fleet:network.service`: compares the machine with the files, and probes the paths.
//!
//! The *mesh* is the network's settings and members, as fleetd has written them to a file. A *path*
//! is the connection to one other member, and is probed with pings.

use std::io;
use std::time::Duration;

use address::netlink::Monitor;
use model::network::{INTERFACE, NetworkState};
use model::own_service::WIREGUARD;
use network_plan::{Holders, Mesh, PathState, Paths, Tunnels, tunnel_changes};
use nix::libc;
use nix::sys::socket::SockProtocol;
use sd_notify::NotifyState;
use systemd::own_services::systemctl;
use tokio::time::{Instant, sleep_until};

use crate::echo::Echo;
use crate::files::Report;
use crate::packet_filter::PacketFilter;
use crate::{NetworkFiles, container_rules, link, nftables, wireguard};

/// WireGuard announces no changes. While all paths work, its peers are compared this often.
const TUNNEL_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Keeps this machine in the network that the files describe, until the process is ended.
///
/// # Errors
/// The files are unusable, or the kernel refuses a socket.
#[boxed::future]
pub async fn serve(files: NetworkFiles) -> io::Result<()> {
    tokio::select! {
        ended = Box::pin(keep_network(files)) => ended,
        ended = Box::pin(container_rules::keep()) => ended,
    }
}

async fn keep_network(files: NetworkFiles) -> io::Result<()> {
    let watch = files.watch()?;
    let routes = Monitor::of(
        SockProtocol::NetlinkRoute,
        libc::RTMGRP_LINK | libc::RTMGRP_IPV4_ROUTE,
    )?;
    let tables = nftables::monitor()?;
    // while the network is disabled, remove what is left of it and wait
    let mut mesh = loop {
        if let Some(mesh) = files.mesh().read()? {
            break mesh;
        }
        link::remove()?;
        nftables::remove().await?;
        _ = sd_notify::notify(&[NotifyState::Ready]);
        watch.changed().await?;
    };
    let (mut service, mut filter) = (Service::default(), PacketFilter::default());
    let (mut last_probe, mut next_probe) = (Instant::now(), Instant::now());
    loop {
        // keep the previous mesh if the file is lost, so that no port opens
        mesh = files.mesh().read().ok().flatten().unwrap_or(mesh);
        service.reconcile(files, &mesh, &mut filter).await?;
        _ = sd_notify::notify(&[NotifyState::Ready]);
        tokio::select! {
            changed = watch.changed() => changed?,
            changed = routes.changed() => changed?,
            changed = tables.changed() => {
                changed?;
                filter.tables.may_differ = true;
            }
            () = filter.listeners_changed(), if filter.needs_listeners => {}
            found = service.new_path(&mesh) => found?,
            () = sleep_until(next_probe) => {
                next_probe = Instant::now() + Paths::interval(&mesh);
                if service.paths.is_round_due(&mesh, last_probe.elapsed()) {
                    last_probe = Instant::now();
                    service.paths.probed(&mesh);
                    service.probe(&mesh, |_| true);
                }
            }
        }
    }
}

#[derive(Default)]
struct Service {
    paths: Paths,
    /// The index of the interface, and the socket on it.
    echo: Option<(u32, Echo)>,
    /// WireGuard's peers when they were last read.
    tunnels: Tunnels,
    /// With what and when they were compared.
    compared: Option<(TunnelInputs, Instant)>,
    reported: NetworkState,
}

/// What WireGuard's peers depend on.
#[derive(PartialEq)]
struct TunnelInputs {
    interface_index: u32,
    mesh: Mesh,
    /// The machines that have the floating addresses of units.
    holders: Holders,
    /// The state of the path to each other member.
    paths: Vec<PathState>,
}

impl Service {
    /// Loads the packet filter, sets up the tunnels, and reports the result to fleetd.
    ///
    /// A *collision* is a route of the machine that overlaps the network's range, such as a VPN's
    /// route to 10.213.5.0/24 with the range 10.213.0.0/16. It is reported as a problem, and keeps
    /// the machine from connecting for the first time.
    async fn reconcile(
        &mut self,
        files: NetworkFiles,
        mesh: &Mesh,
        filter: &mut PacketFilter,
    ) -> io::Result<()> {
        let has_used = files.used_range().read().ok().flatten() == Some(mesh.network.range);
        let collision = link::collision(mesh, has_used)?;
        // a route that appears later does not end a network that works
        let owns_range = collision.is_none() || has_used;
        // the filter spares a colliding route, over which the administrator may be connected
        let filtered = filter.reconcile(files, mesh, collision.is_some()).await;
        let ports = filtered.as_ref().ok().cloned();
        let connected = if owns_range {
            self.connect(files, mesh).await
        } else {
            Ok(())
        };
        if connected
            .as_ref()
            .is_err_and(|it| it.kind() == io::ErrorKind::TimedOut)
        {
            // wireguard-go hangs; the next round starts it again
            _ = systemctl(&["stop", WIREGUARD.name]).await;
        }
        let problem = match (filtered.and(connected), collision) {
            (Err(error), _) => error.to_string(),
            (_, Some(route)) => format!(
                "its route to {route} collides with the range {}; remove the route, or choose another range",
                mesh.network.range
            ),
            _ => String::new(),
        };
        let state = self.paths.state(mesh, problem);
        self.log(&state);
        files.report().write(&Report { state, ports })
    }

    /// Sets up the interface, and updates WireGuard's peers if their inputs have changed or
    /// `TUNNEL_CHECK_INTERVAL` has passed.
    async fn connect(&mut self, files: NetworkFiles, mesh: &Mesh) -> io::Result<()> {
        let named = |error| io::Error::other(format!("cannot set up {INTERFACE}: {error}"));
        link::guard(Some(mesh.network.range)).map_err(named)?;
        let index = link::set_up(mesh).await.map_err(named)?;
        let is_new = self
            .echo
            .as_ref()
            .is_none_or(|(interface, ..)| *interface != index);
        if is_new {
            self.echo = Some((index, Echo::open(index)?));
        }
        let holders = files.holders().read()?.unwrap_or_default();
        let states = Vec::from_iter(mesh.others.keys().map(|it| self.paths.to(it)));
        let inputs = TunnelInputs {
            interface_index: index,
            mesh: mesh.clone(),
            holders: holders.clone(),
            paths: states,
        };
        let is_up_to_date = self.compared.as_ref().is_some_and(|(known, compared_at)| {
            *known == inputs && compared_at.elapsed() < TUNNEL_CHECK_INTERVAL
        });
        if is_up_to_date {
            return Ok(());
        }
        let present = wireguard::open(mesh, files.key()).await?;
        let changes = tunnel_changes(mesh, &holders, &self.paths, &present, &self.tunnels);
        if !changes.is_empty() {
            wireguard::apply(mesh, &changes).await?;
            // the handshake tells the others that their sessions with an earlier interface have ended
            self.probe(mesh, |path| is_new || path != PathState::Working);
        }
        // Keep the last known peers while a new interface has none. They tell where the machines
        // behind NAT were.
        if !present.is_empty() {
            self.tunnels = present;
        }
        self.compared = Some((inputs, Instant::now()));
        files.used_range().write(&mesh.network.range)
    }

    fn probe(&self, mesh: &Mesh, is_due: impl Fn(PathState) -> bool) {
        let Some((_, echo)) = &self.echo else { return };
        for (_, remote) in mesh
            .others
            .iter()
            .filter(|(id, _)| is_due(self.paths.to(id)))
        {
            echo.send(remote.peer.address);
        }
    }

    /// Notes the answers to probes, until one shows that a further path works.
    async fn new_path(&mut self, mesh: &Mesh) -> io::Result<()> {
        let Some((_, echo)) = &self.echo else {
            return std::future::pending().await;
        };
        loop {
            let sender = echo.reply().await?;
            if let Some((id, _)) = mesh.others.iter().find(|(_, it)| it.peer.address == sender) {
                let before = self.paths.to(id);
                self.paths.answered(id);
                if before != PathState::Working {
                    return Ok(());
                }
            }
        }
    }

    fn log(&mut self, state: &NetworkState) {
        let before = std::mem::replace(&mut self.reported, state.clone());
        if state.problem != before.problem && !state.problem.is_empty() {
            eprintln!("<3>{}", state.problem);
        }
        for machine in state.unreachable.difference(&before.unreachable) {
            eprintln!("<4>no answer through the network machine={machine}");
        }
    }
}
