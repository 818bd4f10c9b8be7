//! `fleet:front-guard.service` runs as long as the routes are valid. Caddy's service is bound to it.
//!
//! The routes say which instances get the requests of each domain. They expire unless they are
//! renewed, and systemd then stops Caddy together with this service.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use dns::NameFiles;
use front_plan::connections::Peers;
use model::own_service::{FRONT, FRONT_GUARD};
use os::command;
use os::program::{Run, own_program};
use os::time::boot_time;
use systemd::own_services::{start_transient, systemctl};
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns when the front must close. Meanwhile it closes connections that would never end.
///
/// # Errors
/// There are no routes.
#[boxed::future]
pub async fn serve(names: &NameFiles) -> io::Result<()> {
    let (reader, mut peers) = (names.routes().cached(), Peers::default());
    loop {
        let (routes, now) = (reader.get(), boot_time());
        let routes =
            Option::as_ref(&routes).ok_or_else(|| io::Error::other("the front has no routes"))?;
        if !routes.is_open(now) {
            eprintln!(
                "closing the front: it knows of no instance, lacks the latest sites, or its machine leaves"
            );
            return Ok(());
        }
        let former = peers.former(routes, now);
        if !former.is_empty()
            && let Ok(Err(error)) = timeout(TIMEOUT, close_connections(&mut peers, &former)).await
        {
            eprintln!("cannot close the connections to former instances: {error}");
        }
        sleep(INTERVAL).await;
    }
}

/// Closes Caddy's connections to `former` instances, which have lately left the routes, if they
/// would never end: the instance's machine has lost power, or it sends a stream of events. Other
/// requests may finish.
async fn close_connections(peers: &mut Peers, former: &BTreeSet<SocketAddr>) -> io::Result<()> {
    let filter = Vec::from_iter(former.iter().map(|peer| format!("dst {peer}"))).join(" or ");
    let open = command!("ss", "-Htne", "state", "established", filter)
        .run(TIMEOUT)
        .await?;
    if open.is_empty() {
        return Ok(());
    }
    let uid = command!("systemctl", "show", "--value", "--property=UID", FRONT.name)
        .run(TIMEOUT)
        .await?;
    let endless = peers.select_endless(&open, uid.trim(), former).into_iter();
    let filters =
        Vec::from_iter(endless.map(|[local, peer]| format!("( src {local} and dst {peer} )")));
    // close them in batches, because the kernel limits the size of a filter
    for batch in filters.chunks(100) {
        command!("ss", "-Htn", "--kill", batch.join(" or "))
            .run(TIMEOUT)
            .await?;
    }
    Ok(())
}

/// Starts the guard as a transient service, unless it runs.
pub(crate) async fn start(names: &NameFiles) -> io::Result<()> {
    if systemctl(&["start", FRONT_GUARD.name]).await.is_ok() {
        return Ok(());
    }
    let properties = [
        "Description=Guard of the front",
        // refuse restarts: after an upgrade of fleetd, needrestart would restart the guard, and
        // Caddy with it
        "RefuseManualStop=yes",
        "Nice=-10",
        "OOMScoreAdjust=-900",
        "CapabilityBoundingSet=CAP_NET_ADMIN",
        "NoNewPrivileges=yes",
        "ProtectSystem=strict",
    ];
    let program = own_program();
    let line = [&program, Path::new("guard-front"), names.path()];
    start_transient(FRONT_GUARD, &[], &properties, &line).await
}
