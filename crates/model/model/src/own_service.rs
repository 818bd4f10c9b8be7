//! The table of the services that Flotilla runs beside fleetd. They keep working while fleetd is down.
//!
//! Their installation, checks and removal follow this table, and so does `docs/reference/fleetd.md`.
//! The crate of each feature has the text of its unit files.
//!
//! The *relay* is the DNS server of units: it answers for the cluster's names, and passes other
//! queries to the machine's name servers.

use crate::names;

/// A unit that fleetd gives to systemd for Flotilla's own needs.
#[derive(Debug, PartialEq, Eq)]
pub struct OwnService {
    /// The name of the unit. It is the same in all releases.
    pub name: &'static str,
    /// What it does, as a sentence of the manual.
    pub purpose: &'static str,
    /// The file or directory with its state; may be empty.
    pub state: &'static str,
    /// What happens if it stops, as a sentence of the manual.
    pub outage: &'static str,
    /// For how long systemd knows it.
    pub lifetime: Lifetime,
    /// What a machine that has it expects of it.
    pub check: Check,
    /// What a new unit file does to the running service.
    pub on_change: OnChange,
    /// Whether the removal of the package stops it. False if the units that keep running rely on
    /// it.
    pub stops_with_package: bool,
}

/// For how long systemd knows a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    /// Its unit file survives a reboot.
    Lasting,
    /// A reboot removes its unit file.
    Runtime,
    /// It has no unit file, and is forgotten when it ends.
    Transient,
}

/// How a running service gets a new unit file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnChange {
    /// It keeps running, because units or visitors would notice a restart.
    Keep,
    /// It is restarted.
    Restart,
    /// It refuses restarts, so it gets SIGTERM, and systemd starts it again.
    Terminate,
}

/// What a machine expects of an installed service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    /// Nothing: its failure shows in another service or in a unit, or fleetd watches it.
    None,
    /// It starts when it is needed, and must not have failed.
    NotFailed,
    /// It must be active.
    Active,
    /// It must be active, and answer on the front's port.
    Answers,
    /// If it has run, the relay must be within reach. Its own state says nothing: it always
    /// succeeds, because units depend on it.
    LinkIsUp,
}

/// Defines a constant for each row, and the list of all rows.
macro_rules! table {
    ($($row:ident { purpose: $purpose:literal, $($field:ident: $value:expr,)* })*) => {
        $(
            #[doc = $purpose]
            pub const $row: &OwnService = &OwnService { purpose: $purpose, $($field: $value,)* };
        )*

        /// All services.
        pub const ALL: &[&OwnService] = &[$($row),*];
    };
}

table! {
    LEASE {
        purpose: "Renews the machine's lease while fleetd is down or hangs.",
        name: "fleet:lease.service",
        state: "/run/fleet/lease.json",
        outage: "fleetd starts it again. Without fleetd, it first stops the units with replicated volumes.",
        lifetime: Lifetime::Transient,
        check: Check::None,
        on_change: OnChange::Keep,
        stops_with_package: false,
    }
    FENCE {
        purpose: "Stops fenced units and pauses replicated volumes when the lease ends.",
        name: "fleet:fence.service",
        state: "/run/systemd/system/.fleet-fence",
        outage: "It refuses to stop. systemd restarts it if it is killed or hangs.",
        lifetime: Lifetime::Runtime,
        check: Check::NotFailed,
        on_change: OnChange::Terminate,
        stops_with_package: false,
    }
    ADDRESS {
        purpose: "Holds one `Address=` of a unit.",
        name: crate::address::ADDRESS_SERVICE,
        state: "/run/fleet/addresses",
        outage: "The machine loses the address, until fleetd starts the service again.",
        lifetime: Lifetime::Runtime,
        check: Check::None,
        on_change: OnChange::Keep,
        stops_with_package: false,
    }
    NETWORK {
        purpose: "Sets up the private network and closes ports.",
        name: "fleet:network.service",
        state: "/var/lib/fleet/network",
        outage: "Tunnels and closed ports stay as they are. Units with new ports wait.",
        lifetime: Lifetime::Lasting,
        check: Check::Active,
        on_change: OnChange::Restart,
        stops_with_package: true,
    }
    WIREGUARD {
        purpose: "Runs wireguard-go if the kernel lacks WireGuard.",
        name: "fleet:wireguard.service",
        state: "",
        outage: "The tunnels end, until the network's service starts it again.",
        lifetime: Lifetime::Lasting,
        check: Check::None,
        on_change: OnChange::Keep,
        stops_with_package: false,
    }
    FRONT {
        purpose: "Runs Caddy for the domains of units.",
        name: crate::condition::FRONT_SERVICE,
        state: "/run/fleet/front.json",
        outage: "This machine serves no site.",
        lifetime: Lifetime::Lasting,
        check: Check::Answers,
        on_change: OnChange::Keep,
        stops_with_package: true,
    }
    FRONT_GUARD {
        purpose: "Closes the front when its routes are no longer valid.",
        name: "fleet:front-guard.service",
        state: "/run/fleet/names/routes.json",
        outage: "The front stops too.",
        lifetime: Lifetime::Transient,
        check: Check::None,
        on_change: OnChange::Keep,
        stops_with_package: false,
    }
    NAMES_SOCKET {
        purpose: "Receives queries for `fleet.internal`.",
        name: "fleet-names.socket",
        state: "",
        outage: "The front and the machine's programs find no instances.",
        lifetime: Lifetime::Runtime,
        check: Check::Active,
        on_change: OnChange::Keep,
        stops_with_package: true,
    }
    NAMES {
        purpose: "Answers queries for `fleet.internal`.",
        name: "fleet-names.service",
        state: "/run/fleet/names",
        outage: "The next query starts it.",
        lifetime: Lifetime::Runtime,
        check: Check::NotFailed,
        on_change: OnChange::Restart,
        stops_with_package: true,
    }
    RELAY_LINK {
        purpose: "Leads units to the relay of DNS queries.",
        name: names::RELAY_LINK_SERVICE,
        state: "/run/fleet/names/views",
        outage: "Units cannot use the cluster DNS.",
        lifetime: Lifetime::Runtime,
        check: Check::LinkIsUp,
        on_change: OnChange::Restart,
        stops_with_package: true,
    }
    RELAY_SOCKET {
        purpose: "Receives the DNS queries of units.",
        name: "fleet-names-relay.socket",
        state: "",
        outage: "Units cannot use the cluster DNS.",
        lifetime: Lifetime::Runtime,
        check: Check::NotFailed,
        on_change: OnChange::Keep,
        stops_with_package: true,
    }
    RELAY {
        purpose: "Answers the DNS queries of units, or relays them.",
        name: "fleet:names-relay.service",
        state: "/run/fleet/names",
        outage: "The next query starts it.",
        lifetime: Lifetime::Runtime,
        check: Check::NotFailed,
        on_change: OnChange::Restart,
        stops_with_package: true,
    }
    RESOLVER_SOCKET {
        purpose: "Receives the queries of units that name 127.0.0.153.",
        name: names::RESOLVER_SOCKET,
        state: "",
        outage: "These units cannot use the cluster DNS.",
        lifetime: Lifetime::Runtime,
        check: Check::NotFailed,
        on_change: OnChange::Keep,
        stops_with_package: true,
    }
    RESOLVER {
        purpose: "Answers the queries to 127.0.0.153.",
        name: names::RESOLVER_SERVICE,
        state: "/run/fleet/names",
        outage: "The next query starts it.",
        lifetime: Lifetime::Runtime,
        check: Check::NotFailed,
        on_change: OnChange::Restart,
        stops_with_package: true,
    }
    RESOLVED_LINK {
        purpose: "Makes systemd-resolved ask the cluster DNS.",
        name: names::RESOLVED_LINK_SERVICE,
        state: "",
        outage: "The machine's programs cannot use the cluster DNS.",
        lifetime: Lifetime::Runtime,
        check: Check::NotFailed,
        on_change: OnChange::Restart,
        stops_with_package: true,
    }
    ROUTE_PATH {
        purpose: "Notices new name servers of systemd-resolved.",
        name: "fleet-resolved-route.path",
        state: "",
        outage: "The route to the cluster DNS is not updated.",
        lifetime: Lifetime::Runtime,
        check: Check::None,
        on_change: OnChange::Keep,
        stops_with_package: true,
    }
    ROUTE {
        purpose: "Updates the route of systemd-resolved to the cluster DNS.",
        name: "fleet:resolved-route.service",
        state: "",
        outage: "The next change starts it.",
        lifetime: Lifetime::Runtime,
        check: Check::None,
        on_change: OnChange::Restart,
        stops_with_package: true,
    }
}
