//! The table of the options of fleet.conf.
//!
//! A row is `name: Type = parser("default"), RELOAD or RESTART[, lint];` with its help above
//! it. `UPDATE=1 cargo test -p fleetd config` copies the table to the reference and the sample file.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use backup::Recipient;

use super::{lint, parse};

/// An option of fleet.conf.
pub struct ConfigOption {
    /// Its name.
    pub name: &'static str,
    /// The default, as in the file.
    pub default: &'static str,
    /// Whether `systemctl reload fleet` applies it.
    pub reload: bool,
    /// What it means, in Markdown.
    pub text: &'static str,
    /// Parses a value and stores it. The error says what is expected.
    pub set: fn(&mut Config, &str) -> Result<(), String>,
    /// Find what is doubtful about a valid value.
    pub(super) lints: &'static [fn(&str) -> Vec<String>],
    pub(super) copy: fn(from: &Config, to: &mut Config),
}

/// In the rows: `systemctl reload fleet` applies the option.
const RELOAD: bool = true;
/// In the rows: the option needs a restart of fleetd.
const RESTART: bool = false;

macro_rules! options {
    ($($(#[doc = $text:literal])+ $name:ident: $type:ty = $parse:ident($default:literal), $reload:ident $(, $lint:ident)?;)+) => {
        /// The values of all options.
        #[derive(Debug, Clone, PartialEq)]
        pub struct Config {
            $($(#[doc = $text])+ pub $name: $type,)+
            /// Whether `etcd_servers` was set: then a cluster with an identity keeps its records there.
            pub etcd_servers_set: bool,
        }

        impl Default for Config {
            fn default() -> Self {
                Config {
                    // a test parses all defaults
                    $($name: parse::$parse($default).unwrap_or_default(),)+
                    etcd_servers_set: false,
                }
            }
        }

        /// All options, in the order of `unitfiles/fleet.conf`.
        pub const OPTIONS: &[ConfigOption] = &[$(ConfigOption {
            name: stringify!($name),
            default: $default,
            reload: $reload,
            lints: &[$(lint::$lint)?],
            text: concat!($($text),+),
            set: |config, value| {
                config.$name = parse::$parse(value)?;
                Ok(())
            },
            copy: |from, to| to.$name.clone_from(&from.$name),
        }),+];
    };
}

options! {
    /// URLs of the etcd servers (etcd 3.4 or later). After `fleetctl cluster init` or `join`, the
    /// machines keep the cluster's store themselves unless this option is set.
    etcd_servers: Vec<String> = urls("http://127.0.0.1:2379,http://127.0.0.1:4001"), RESTART;

    /// CA certificate for `https://` servers (PEM). Empty to use the CA certificates of the system.
    etcd_cafile: Option<PathBuf> = file(""), RESTART;

    /// Client certificate (PEM).
    etcd_certfile: Option<PathBuf> = file(""), RESTART;

    /// Private key of the client certificate (PEM).
    etcd_keyfile: Option<PathBuf> = file(""), RESTART;

    /// User name. Empty for no authentication.
    etcd_username: String = text(""), RESTART;

    /// Password of the user.
    etcd_password: String = text(""), RESTART;

    /// Prefix of all keys in etcd. Clusters that share an etcd need different prefixes.
    etcd_key_prefix: String = key_prefix("/_coreos.com/fleet/"), RESTART;

    /// Timeout of a request to etcd, in seconds. 0 for no timeout; another server is then tried
    /// after 10 s.
    etcd_request_timeout: Duration = seconds("1.0"), RESTART;

    /// How long the leader keeps the history of etcd, for example `1h`; 0 to leave it alone. A
    /// history that is never compacted [fills etcd](../guides/etcd.md#keep-etcd-from-filling-up).
    /// Other programs that use the same etcd lose their history, too.
    etcd_compaction_retention: Duration = retention("0"), RESTART;

    /// Keep the store of a cluster of one machine in this fleetd instead of etcd. Clusters of
    /// several machines need `fleetctl cluster init` instead of this option.
    embedded_store: bool = boolean("false"), RESTART;

    /// Directory of the embedded store.
    store_dir: PathBuf = directory("/var/lib/fleet/store"), RESTART;

    /// Maximum number of machines that vote in the embedded store: 3, or 5 to survive the loss of
    /// two at once. Two more machines have a replica of the store, and replace voters that fail.
    store_voters: usize = voters("3"), RESTART;

    /// Key of the option `metadata` over whose values the votes and replicas of the store are
    /// spread.
    store_zone_key: String = text("zone"), RELOAD;

    /// Maximum size of the data in the embedded store, in bytes. Above it, the store refuses
    /// writes.
    store_quota_bytes: usize = quota("1073741824"), RESTART;

    /// Public keys of age (`age1...`), separated by commas. The automatic backups of this machine,
    /// including those that exist, are [encrypted](../guides/backup.md#encrypt-backups) to them.
    /// Empty for no encryption.
    backup_recipients: Vec<Recipient> = recipients(""), RESTART;

    /// Directory for this machine's [copies of the files of units](../guides/files.md#copies-in-the-cluster)
    /// (`Files=`).
    content_dir: PathBuf = directory("/var/lib/fleet/contents"), RESTART;

    /// Maximum size of these copies, in bytes or with a suffix such as `20G`. Above it, the machine
    /// refuses further files. It also leaves 1G, or a tenth of a smaller disk, free.
    content_quota_bytes: u64 = size("10G"), RESTART;

    /// Port for the other members and for users of the cluster, after `fleetctl cluster init` or
    /// `join`. It accepts only TLS. Open it in the firewall. The UDP port with this number is for
    /// [finding members](../guides/install.md#when-addresses-change). If the cluster has a network,
    /// WireGuard takes that port, and members are found on the next one.
    cluster_port: u16 = port("7443"), RESTART;

    /// The only address, beside 127.0.0.1, at which the TCP port `cluster_port` is open. It is also
    /// the default of `public_ip`. Empty for all addresses.
    cluster_listen: Option<IpAddr> = own_address(""), RESTART;

    /// IP address or DNS name at which others reach this machine, for members, lists and `fleetctl
    /// ssh`. Empty to find the address, also after it has changed.
    public_ip: String = text(""), RELOAD, public_ip;

    /// Serve the names in fleet.internal to this machine and its units.
    dns: bool = boolean("true"), RESTART;

    /// Addresses at which other machines may ask for the names in fleet.internal, for example
    /// 10.0.0.1 or 10.0.0.1:5353; the default port is 53. Queries for other names are refused.
    dns_listen: Vec<SocketAddr> = dns_addresses(""), RESTART;

    /// [Permanent address](../guides/web-page.md#give-the-web-ui-a-permanent-address) of the web UI
    /// in a browser, for example `https://fleet.example.com`. Empty to offer it only through
    /// `fleetctl ui`.
    web_url: Option<String> = origin(""), RESTART;

    /// Address and port at which the web UI is served without TLS if `web_url` is set, for the proxy
    /// that answers at that address.
    web_listen: Option<SocketAddr> = socket_address("127.0.0.1:7444"), RESTART;

    /// Metadata of this machine, for example `region=eu,disk=ssd`. Units select machines by it with
    /// `MachineMetadata=`.
    metadata: BTreeMap<String, String> = metadata(""), RELOAD, metadata;

    /// Time after which an unreachable machine is lost and its units move to other machines, for
    /// example 30s. auto is 6s, or about 4s if two other members cannot reach the machine and it
    /// has no addresses or fenced units. With an external etcd, auto is 9s.
    agent_ttl: Option<Duration> = ttl("auto"), RELOAD;

    /// Fence agent that switches a lost machine off when a unit with Fence=yes waits for it, for
    /// example /usr/sbin/fence_ipmilan. Empty to wait until the machine must have stopped the unit.
    fence_command: Option<PathBuf> = program(""), RESTART;

    /// Directory with the parameters of the fence agent for each machine, in HOSTNAME.conf or
    /// MACHINE-ID.conf.
    fence_directory: PathBuf = directory("/etc/fleet/fence"), RESTART;

    /// Time after which a fence agent that switches a machine off is killed. It must be longer than
    /// the agent's own power_timeout.
    fence_timeout: Duration = time_limit("5m"), RESTART;

    /// Never make this machine the leader.
    disable_engine: bool = boolean("false"), RESTART;

    /// Let this machine vote, and give it only the units whose `MachineID=` names it.
    witness: bool = boolean("false"), RELOAD;

    /// Mass-failure protection: if more than this percentage of the machines, and at least two, are
    /// lost at once, their units do not move until enough machines are back or `fleetctl forget` is
    /// used. 100 disables the protection.
    brake_percent: u32 = percent("50"), RESTART;

    /// Interval in seconds at which the leader checks the schedule even if nothing has changed.
    engine_reconcile_interval: Duration = interval("2.0"), RESTART;

    /// Directory for unit files. If systemd does not read it, fleetd links the files into a
    /// directory that it does.
    units_directory: PathBuf = directory("/etc/systemd/system"), RESTART;

    /// Directory for the list of unit files that fleetd has written, and for the last schedule.
    state_directory: PathBuf = directory("/var/lib/fleet/units"), RESTART;

    /// Manage the units of the user who runs fleetd instead of the system's.
    systemd_user: bool = boolean("false"), RESTART;

    /// Log debug messages if greater than 0.
    verbosity: i64 = integer("0"), RELOAD;

    /// Number of items on a page of the HTTP API.
    token_limit: u16 = page_size("100"), RESTART;
}

/// Options of fleet 1.0 that have no effect. They are accepted, so that old files keep working.
pub(super) const RETIRED_OPTION_NAMES: [&str; 4] = [
    "authorized_keys_file",
    "disable_watches",
    "enable_grpc",
    "verify_units",
];

/// An option that gave everyone who could connect control over all machines. A file that opens the port
/// to other machines is refused, because the cluster would fall apart without it.
pub(super) const STORE_LISTEN: &str = "store_listen";

/// Whether the value of [`STORE_LISTEN`] is a URL that only this machine could reach.
pub(super) fn is_local_url(url: &str) -> bool {
    let authority = url.rsplit_once("//").map_or(url, |(_, rest)| rest);
    let authority = authority.split('/').next().unwrap_or_default();
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => host,
        _ => authority,
    };
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

/// What to do about [`STORE_LISTEN`].
pub(super) const STORE_LISTEN_REMEDY: &str = "the option was removed, because the port had no \
     authentication: see docs/guides/upgrade.md for the way to a cluster with TLS";
