//! Installs the sockets and services that serve the names. They last until the next boot.
//!
//! There are three name servers, each a socket with a service. The *server* answers only for the
//! cluster's domain, as to systemd-resolved. The *relay* gets all queries of the units that use the
//! names. The *resolver* does the same on port 53 of a loopback address, for units that name this
//! address, or if the relay is out of reach.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use model::names::{DOMAIN, RELAY_LINK_SERVICE, RESOLVED_LINK_SERVICE, RESOLVER_SOCKET};
use model::own_service as table;
use os::file::replace;
use systemd::own_services::{self, Definition};
use systemd::{JobResult, Status, Systemd};
use unitfile::UnitName;

use crate::{LOOPBACK, NameFiles, RESOLVER_ADDRESS, SERVER_ADDRESS, link, resolv_conf};

const SERVER_SOCKET: &str = table::NAMES_SOCKET.name;
const RELAY_SOCKET: &str = table::RELAY_SOCKET.name;
const RELAY_SERVICE: &str = table::RELAY.name;
const ROUTE_PATH: &str = table::ROUTE_PATH.name;
const ROUTE_SERVICE: &str = table::ROUTE.name;
const ROUTE_SCRIPT: &str = "resolved-route.sh";
const RESOLVED: &str = "systemd-resolved.service";

const HEADER: &str = "# written by fleetd\n";

/// systemd-resolved routes domains by interface, and ignores an interface without an address.
const LINK: &str = "fleet-dns";
const LINK_ADDRESS: &str = "169.254.0.153/32";

/// The units of one machine.
#[derive(Debug, Clone)]
pub struct NameUnits {
    /// A directory in which systemd looks for units, and that a reboot empties.
    pub directory: PathBuf,
    /// The path of fleetd.
    pub program: PathBuf,
    /// The files that the servers read.
    pub files: NameFiles,
    /// Where other machines may ask (`dns_listen`).
    pub addresses: Vec<SocketAddr>,
}

impl NameUnits {
    /// Writes the units and opens the server's socket. Replaces the servers of another release.
    ///
    /// If the socket cannot have all `addresses`, it serves only this machine.
    ///
    /// # Errors
    /// A file cannot be written, or systemd refuses a request.
    #[boxed::future]
    pub async fn install(&self, systemd: &dyn Systemd) -> io::Result<()> {
        let mut listens = self.try_install(systemd).await?;
        if !listens && !self.addresses.is_empty() {
            tracing::error!(
                addresses = ?self.addresses,
                "cannot listen at dns_listen, so only this machine gets the names; see \
                 \"journalctl -u {SERVER_SOCKET}\", free the address, and restart fleetd"
            );
            let mut local = self.clone();
            local.addresses.clear();
            listens = local.try_install(systemd).await?;
        }
        listens.then_some(()).ok_or_else(|| {
            io::Error::other(format!(
                "cannot listen at {SERVER_ADDRESS}; see \"journalctl -u {SERVER_SOCKET}\""
            ))
        })
    }

    /// Writes and starts the units. Returns whether the server's socket listens.
    async fn try_install(&self, systemd: &dyn Systemd) -> io::Result<bool> {
        self.write_files()?;
        let socket_moves = self.socket_moves();
        own_services::install(&self.all_definitions()).await?;
        // a socket listens at its new addresses only after a stop
        if socket_moves {
            stop(systemd, &[SERVER_SOCKET, table::NAMES.name]).await?;
        }
        let job = systemd.start(&unit(SERVER_SOCKET)?).await;
        let result = job.map_err(io::Error::other)?.result().await;
        // restart the resolver and the relay if units have used them since the boot, because a
        // removal of the package may have stopped them
        for (name, is_needed) in [
            (RESOLVER_SOCKET, self.files.resolv_conf().exists()),
            (RELAY_LINK_SERVICE, !self.files.views().is_empty()),
            (
                RESOLVED_LINK_SERVICE,
                has_status(systemd, RESOLVED, Status::is_up).await?,
            ),
        ] {
            if is_needed {
                let name = unit(name)?;
                systemd.start(&name).await.map_err(io::Error::other)?;
            }
        }
        Ok(!matches!(result, JobResult::Failed(_)))
    }

    /// Stops and removes what [`install`](Self::install) has created, if anything.
    ///
    /// # Errors
    /// A file cannot be removed, or systemd refuses a request.
    #[boxed::future]
    pub async fn uninstall(&self) -> io::Result<()> {
        if !self.files.directory.exists() {
            return Ok(());
        }
        os::file::remove(self.link_wanted_by_resolved())?;
        let services = Vec::from_iter(self.all_definitions().iter().map(|unit| unit.service));
        own_services::uninstall(&services).await?;
        fs::remove_dir_all(&self.files.directory)
    }

    /// Writes the files to which the units refer.
    fn write_files(&self) -> io::Result<()> {
        fs::create_dir_all(&self.files.directory)?;
        let machine_conf = fs::read(resolv_conf::PATH).unwrap_or_default();
        let resolver_conf = resolv_conf::with_servers(&machine_conf, &[LOOPBACK]);
        replace(&self.files.resolver_conf(), resolver_conf.as_bytes())?;
        let script = include_bytes!("resolved-route.sh");
        replace(&self.files.directory.join(ROUTE_SCRIPT), script)?;
        let link = self.link_wanted_by_resolved();
        link.parent().map_or(Ok(()), fs::create_dir_all)?;
        os::file::replace_link(&link, self.directory.join(RESOLVED_LINK_SERVICE))
    }

    /// The symbolic link that makes systemd-resolved start [`RESOLVED_LINK_SERVICE`], even if it is
    /// installed later.
    fn link_wanted_by_resolved(&self) -> PathBuf {
        self.directory
            .join(format!("{RESOLVED}.wants/{RESOLVED_LINK_SERVICE}"))
    }

    /// The unit files that can be updated with just a reload and a restart: all but a socket that
    /// moves. Empty if any unit is not installed yet.
    pub fn definitions(&self) -> Vec<Definition> {
        let mut units = Vec::from(self.all_definitions());
        let is_complete = units
            .iter()
            .all(|unit| own_services::is_installed(unit.service));
        let socket_moves = self.socket_moves();
        units.retain(|unit| is_complete && !(socket_moves && unit.service == table::NAMES_SOCKET));
        units
    }

    /// Whether the server's socket is installed with other addresses. Nothing else is worth its
    /// stop, because the front finds no instance until the server runs again.
    fn socket_moves(&self) -> bool {
        let wanted = listen_lines(&self.server_addresses());
        own_services::installed_text(table::NAMES_SOCKET).is_some_and(|text| {
            let installed = text.lines().filter(|line| line.starts_with("Listen"));
            installed.ne(wanted.lines())
        })
    }

    fn server_addresses(&self) -> Vec<SocketAddr> {
        [&[SERVER_ADDRESS], self.addresses.as_slice()].concat()
    }

    fn all_definitions(&self) -> [Definition; 10] {
        let server = format!("Name server for {DOMAIN}");
        let resolver = format!("Resolver of the services that use {DOMAIN}");
        let relay = format!("Relay of the units that use {DOMAIN}");
        [
            (
                table::NAMES_SOCKET,
                socket(&server, &self.server_addresses()),
            ),
            (table::NAMES, self.service(&server, "serve-names")),
            (
                table::RESOLVER_SOCKET,
                socket(&resolver, &[RESOLVER_ADDRESS]) + &self.resolv_conf_commands(),
            ),
            (table::RESOLVER, self.service(&resolver, "resolve-names")),
            (table::RELAY_LINK, self.relay_link()),
            (
                table::RELAY_SOCKET,
                socket(&relay, &[([0, 0, 0, 0], 53).into()])
                    + &format!("Service={RELAY_SERVICE}\n")
                    + &link::socket_options(),
            ),
            (table::RELAY, self.service(&relay, "relay-names")),
            (table::ROUTE_PATH, route_path()),
            (table::ROUTE, self.route_service()),
            (table::RESOLVED_LINK, self.resolved_link()),
        ]
        .map(|(service, text)| Definition {
            service,
            text: format!("{HEADER}{text}"),
        })
    }

    /// The service that connects the machine to the relay. It runs even if the relay's socket has
    /// failed, and then directs units to the resolver.
    fn relay_link(&self) -> String {
        let (program, directory) = (self.program(), self.files.directory.display());
        format!(
            "[Unit]\nDescription=Link to the relay of the units that use {DOMAIN}\n\
             Wants={RELAY_SOCKET}\nAfter={RELAY_SOCKET}\nPartOf={RELAY_SOCKET}\n\
             [Service]\nType=oneshot\nRemainAfterExit=yes\nTimeoutStartSec=60\n\
             ExecStart={program} connect-relay {directory}\n\
             ExecStopPost={program} disconnect-relay {directory}\n"
        )
    }

    /// The service that makes systemd-resolved ask the name server for the cluster's domain. It
    /// creates an interface for that, because a server in resolved.conf would get other queries
    /// too.
    fn resolved_link(&self) -> String {
        format!(
            "[Unit]\nDescription=Route of systemd-resolved to the names in {DOMAIN}\n\
             After={RESOLVED} {SERVER_SOCKET}\nWants={ROUTE_PATH}\n\
             [Service]\nType=oneshot\nRemainAfterExit=yes\nTimeoutStartSec=30\n\
             ExecStart=-ip link add {LINK} type bridge\n\
             ExecStart=-ip link set {LINK} addrgenmode none\n\
             ExecStart=ip address replace {LINK_ADDRESS} scope site dev {LINK}\n\
             ExecStart=ip link set {LINK} up\n\
             ExecStart=resolvectl default-route {LINK} no\n\
             ExecStart=resolvectl domain {LINK} ~{DOMAIN}\n\
             ExecStart=-resolvectl llmnr {LINK} no\n\
             ExecStart=-resolvectl dnssec {LINK} no\n\
             ExecStart=-resolvectl dnsovertls {LINK} no\n\
             ExecStart={}\n\
             ExecStopPost=-ip link delete {LINK}\n",
            self.route_command()
        )
    }

    fn route_service(&self) -> String {
        format!(
            "[Unit]\nDescription=Update of the route of systemd-resolved to the names in {DOMAIN}\n\
             After={RESOLVED} {RESOLVED_LINK_SERVICE}\nStartLimitIntervalSec=0\n\
             [Service]\nType=oneshot\nTimeoutStartSec=30\nExecStart=-{}\n",
            self.route_command()
        )
    }

    fn route_command(&self) -> String {
        let script = self.files.directory.join(ROUTE_SCRIPT);
        format!("sh {} {LINK} {SERVER_ADDRESS}", script.display())
    }

    fn program(&self) -> String {
        self.program.display().to_string().replace('%', "%%")
    }

    /// The commands of the resolver's socket that switch the resolv.conf of services: to the
    /// resolver while the socket listens, and to the machine's name servers when it goes down.
    fn resolv_conf_commands(&self) -> String {
        let (own, machines) = (self.files.resolver_conf(), resolv_conf::PATH);
        let target = self.files.resolv_conf();
        let demand = self.files.demand();
        let (own, target, demand) = (own.display(), target.display(), demand.display());
        format!(
            "ExecStartPost=sh -c ': >{demand}; cat {own} >{target}'\n\
             ExecStopPost=-sh -c 'cat {machines} >{target}'\n"
        )
    }

    /// The unit file of a name server that runs `fleetd COMMAND`. It contains the version, so that
    /// an upgrade restarts the service. It has no default dependencies, so that a shutdown does not
    /// stop it while the front and the units still need names.
    fn service(&self, description: &str, command: &str) -> String {
        let program = self.program();
        let (directory, version) = (self.files.directory.display(), env!("CARGO_PKG_VERSION"));
        format!(
            "# version {version}\n[Unit]\nDescription={description}\nStartLimitIntervalSec=0\n\
             DefaultDependencies=no\n[Service]\n\
             ExecStart=@{program} fleet-names {command} {directory}\n\
             WatchdogSec=15\nWatchdogSignal=SIGKILL\nTimeoutStopSec=5\n\
             Nice=-10\nOOMScoreAdjust=-900\nLimitNOFILE=16384\n\
             DynamicUser=yes\nCapabilityBoundingSet=\nPrivateDevices=yes\n\
             RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6\nRestrictNamespaces=yes\n\
             MemoryDenyWriteExecute=yes\nSystemCallFilter=@system-service\n"
        )
    }
}

/// The unit file of a socket for UDP and TCP. `FreeBind=` allows an address that the machine gets
/// later, such as that of a unit.
fn socket(description: &str, addresses: &[SocketAddr]) -> String {
    format!(
        "[Unit]\nDescription={description}\n[Socket]\nFreeBind=yes\nReceiveBuffer=1M\n{}",
        listen_lines(addresses)
    )
}

fn listen_lines(addresses: &[SocketAddr]) -> String {
    let listen =
        |text, address| format!("{text}ListenDatagram={address}\nListenStream={address}\n");
    addresses.iter().fold(String::new(), listen)
}

/// The path unit that starts [`ROUTE_SERVICE`] when the servers of systemd-resolved change.
fn route_path() -> String {
    format!(
        "[Unit]\nDescription=Changes of the name servers of systemd-resolved\n\
         PartOf={RESOLVED_LINK_SERVICE}\n\
         [Path]\nUnit={ROUTE_SERVICE}\nPathChanged=/run/systemd/resolve/resolv.conf\n"
    )
}

async fn has_status(
    systemd: &dyn Systemd,
    name: &str,
    test: fn(&Status) -> bool,
) -> io::Result<bool> {
    let status = systemd
        .status(&[unit(name)?])
        .await
        .map_err(io::Error::other)?;
    Ok(status.values().any(test))
}

async fn stop(systemd: &dyn Systemd, names: &[&str]) -> io::Result<()> {
    for name in names {
        let job = systemd.stop(&unit(name)?).await.map_err(io::Error::other)?;
        job.result().await;
    }
    Ok(())
}

fn unit(name: &str) -> io::Result<UnitName> {
    UnitName::parse(name).map_err(io::Error::other)
}
