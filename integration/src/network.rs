//! The lab's network: a namespace with a bridge, and one namespace per machine, connected by veth
//! pairs.

use std::ffi::OsStr;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::cgroup::Cgroup;
use crate::router::{self, RouterPort, Uplink};
use crate::shell;

/// The network namespace of a lab, with the bridge and the programs that run outside of the
/// machines.
#[derive(Debug, Clone)]
pub(crate) struct LabNetwork {
    namespace: String,
}

impl LabNetwork {
    /// The lab's own address on its bridge.
    pub(crate) const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 1);

    /// The network of a lab, which may not exist yet.
    pub(crate) fn of(lab: &str) -> LabNetwork {
        LabNetwork {
            namespace: format!("flotilla.{lab}"),
        }
    }

    /// Creates the namespace and the bridge.
    pub(crate) fn create(&self) -> Result<()> {
        ip(&format!("netns add {}", self.namespace))?;
        self.ip("link set lo up")?;
        // without a fixed address, the bridge changes it whenever a machine with a lower one
        // connects
        self.ip("link add bridge address 02:99:00:00:00:01 type bridge forward_delay 0")?;
        self.ip(&format!("address add {}/16 dev bridge", Self::ADDRESS))?;
        self.ip("link set bridge up")
    }

    /// Lets the namespace route between rented machines.
    pub(crate) fn add_router(&self) -> Result<()> {
        router::create(&self.namespace)
    }

    /// Creates the port of a virtual machine on the bridge.
    pub(crate) fn add_tap(&self, name: &str) -> Result<()> {
        self.ip(&format!("tuntap add {name} mode tap"))?;
        self.ip(&format!("link set {name} master bridge up"))
    }

    /// The file of the namespace.
    pub(crate) fn path(&self) -> String {
        format!("/run/netns/{}", self.namespace)
    }

    /// A command that runs in the namespace and in a control group.
    pub(crate) fn command(&self, cgroup: &Cgroup, program: impl AsRef<OsStr>) -> Command {
        let mut command = cgroup.command("nsenter");
        command
            .arg(format!("--net={}", self.path()))
            .arg("--")
            .arg(program);
        command
    }

    /// Ends the searches for MAC addresses in all namespaces of the lab. If a search has sent its last
    /// request while a machine was unreachable, new connections would fail with "No route to host".
    fn restart_address_resolution(&self) -> Result<()> {
        let machines = format!("{}.", self.namespace);
        for entry in std::fs::read_dir("/run/netns")? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if name == self.namespace || name.starts_with(&machines) {
                // another thread may be switching this machine off or on
                let _ = ip(&format!("-netns {name} neighbour flush nud incomplete"));
            }
        }
        Ok(())
    }

    fn ip(&self, words: &str) -> Result<()> {
        ip(&format!("-netns {} {words}", self.namespace))
    }
}

/// A machine's network interface: a veth pair between its namespace and the bridge.
#[derive(Debug, Clone)]
pub(crate) struct NetworkInterface {
    lab: LabNetwork,
    port: String,
    namespace: String,
    /// The MAC address.
    mac: String,
    /// Set if the machine is behind the router instead.
    pub(crate) router_port: Option<RouterPort>,
}

/// An IP address of a machine, and the length of its network's prefix. With 32, the machine has no
/// broadcast address, as in the networks of cloud providers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct InterfaceAddress {
    pub(crate) ip: IpAddr,
    pub(crate) prefix: u8,
}

impl NetworkInterface {
    /// The interface of a machine, which may not exist yet.
    pub(crate) fn of(
        lab: &str,
        machine: &str,
        first_address: Ipv4Addr,
        router_port: Option<RouterPort>,
    ) -> NetworkInterface {
        let lab = LabNetwork::of(lab);
        let namespace = format!("{}.{machine}", lab.namespace);
        let [_, _, high, low] = first_address.octets();
        NetworkInterface {
            lab,
            port: machine.to_owned(),
            namespace,
            mac: format!("02:99:00:01:{high:02x}:{low:02x}"),
            router_port,
        }
    }

    /// Creates the interface, with the same MAC address each time.
    pub(crate) fn create(&self, address: InterfaceAddress) -> Result<()> {
        self.delete()?;
        self.create_pair(address)?;
        // Lengthen the queue of datagram sockets, which systemd is not allowed to do in a
        // container. With the kernel's default of 10, systemd drops its own log messages whenever
        // journald waits for the disk.
        let script = "echo 512 >/proc/sys/net/unix/max_dgram_qlen";
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace, "sh", "-c", script]);
        shell::run(&mut command).map(drop)
    }

    fn create_pair(&self, address: InterfaceAddress) -> Result<()> {
        let Self {
            namespace,
            port,
            mac,
            lab,
            router_port,
        } = self;
        if let Some(port) = router_port {
            return port.connect(&lab.namespace);
        }
        ip(&format!("netns add {namespace}"))?;
        lab.ip(&format!(
            "link add {port} type veth peer name host0 address {mac} netns {namespace}"
        ))?;
        lab.ip(&format!("link set {port} master bridge up"))?;
        self.ip("link set lo up")?;
        self.ip("link set host0 up")?;
        self.set_address(address)
    }

    /// Replaces the IP address, as a DHCP client does.
    pub(crate) fn set_address(&self, address: InterfaceAddress) -> Result<()> {
        let InterfaceAddress { ip, prefix } = address;
        self.ip("address flush dev host0 scope global")?;
        if ip.is_ipv6() {
            // without the wait for another machine with this address
            return self.ip(&format!("address add {ip}/{prefix} dev host0 nodad"));
        }
        self.ip(&format!("address add {ip}/{prefix} dev host0"))?;
        // necessary if the prefix is longer than that of the lab's network
        self.ip("route replace 10.99.0.0/16 dev host0")?;
        self.ip(&format!("route add default via {}", LabNetwork::ADDRESS))
    }

    /// Deletes the interface, and with it packets that the kernel would still send for ended
    /// programs.
    pub(crate) fn delete(&self) -> Result<()> {
        if !self.path().exists() {
            return Ok(());
        }
        // the namespace exists until its last process has ended; the interface must go at once
        for port in self.ports() {
            let _ = self.lab.ip(&format!("link delete {port}"));
        }
        ip(&format!("netns delete {}", self.namespace))
    }

    /// Connects the interface to the bridge or disconnects it.
    pub(crate) fn connect(&self, connected: bool) -> Result<()> {
        let state = if connected { "up" } else { "down" };
        self.ports()
            .try_for_each(|port| self.lab.ip(&format!("link set {port} {state}")))
    }

    /// Limits both directions of the link.
    pub(crate) fn limit_rate(&self, megabits: u32) -> Result<()> {
        let ends = [
            (&self.lab.namespace, self.port.as_str()),
            (&self.namespace, "host0"),
        ];
        ends.iter().try_for_each(|(namespace, device)| {
            ip(&format!(
                "netns exec {namespace} tc qdisc replace dev {device} root \
                 tbf rate {megabits}mbit burst 64k latency 50ms"
            ))
        })
    }

    /// The ends of the machine's cables in the lab's namespace.
    fn ports(&self) -> impl Iterator<Item = String> {
        let private = self.router_port.filter(|it| it.uplink == Uplink::Private);
        let private = private.map(|_| format!("{}-private", self.port));
        private.into_iter().chain([self.port.clone()])
    }

    /// Restarts address resolution in the lab, so that the first connection after an outage
    /// succeeds.
    pub(crate) fn end_outage(&self) -> Result<()> {
        self.lab.restart_address_resolution()
    }

    /// The path of the machine's network namespace.
    pub(crate) fn path(&self) -> PathBuf {
        Path::new("/run/netns").join(&self.namespace)
    }

    fn ip(&self, words: &str) -> Result<()> {
        ip(&format!("-netns {} {words}", self.namespace))
    }
}

fn ip(words: &str) -> Result<()> {
    let mut command = Command::new("ip");
    shell::read(command.args(words.split_ascii_whitespace())).map(drop)
}
