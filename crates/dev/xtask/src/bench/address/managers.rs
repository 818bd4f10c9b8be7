//! The programs that move an address, each with its default timing.

use anyhow::Result;
use integration::{Cluster, Machine, wait_for};

use crate::bench::RECOVERY_TIMEOUT;

/// A program that keeps an address on one of the machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Manager {
    Flotilla,
    Keepalived,
    /// Without a fence device, like Flotilla here.
    Pacemaker,
}

const START_PACEMAKER: &str = "
    install -d -o hacluster -g haclient /var/log/pacemaker /var/lib/pacemaker \
        /var/lib/pacemaker/cib /var/lib/pacemaker/cores /var/lib/pacemaker/pengine
    mkdir -p /var/lib/corosync
    systemctl add-wants multi-user.target pacemaker.service
    systemctl start pacemaker.service";

const CONFIGURE_PACEMAKER: &str = r#"
    crm_attribute --name stonith-enabled --update false
    cibadmin --create --scope resources --xml-text "
        <primitive id='address' class='ocf' provider='heartbeat' type='IPaddr2'>
          <instance_attributes id='options'><nvpair id='ip' name='ip' value='$1'/></instance_attributes>
          <operations><op id='check' name='monitor' interval='10s'/></operations>
        </primitive>"
"#;

impl Manager {
    pub(super) const ALL: [Manager; 3] =
        [Manager::Flotilla, Manager::Keepalived, Manager::Pacemaker];

    pub(super) fn address(self) -> &'static str {
        match self {
            Manager::Flotilla => "10.99.200.50",
            Manager::Keepalived => "10.99.200.51",
            Manager::Pacemaker => "10.99.200.52",
        }
    }

    /// The program that tells the other machines that its own is alive.
    pub(super) fn daemon(self) -> &'static str {
        match self {
            Manager::Flotilla => "fleetd",
            Manager::Keepalived => "keepalived",
            Manager::Pacemaker => "corosync",
        }
    }

    /// Configures the address on all machines, also for later boots.
    pub(super) fn start(self, cluster: &Cluster) -> Result<()> {
        let (address, machines) = (self.address(), cluster.lab.machines());
        match self {
            Manager::Flotilla => {
                let unit = format!(
                    "[Service]\nExecStart=/bin/sleep infinity\n[X-Fleet]\nMoveOrder=start-first\nAddress={address}/16\n"
                );
                cluster.start("address.service", &unit)?;
            }
            Manager::Keepalived => {
                for machine in machines {
                    machine
                        .write_file("/etc/keepalived/keepalived.conf", keepalived_conf(address))?;
                    machine.read([
                        "systemctl",
                        "add-wants",
                        "multi-user.target",
                        "keepalived.service",
                    ])?;
                    machine.read(["systemctl", "start", "keepalived.service"])?;
                }
            }
            Manager::Pacemaker => {
                for machine in machines {
                    machine.write_file("/etc/corosync/corosync.conf", corosync_conf(machines))?;
                    machine.read(["sh", "-ec", START_PACEMAKER])?;
                }
                self.wait_for_members(cluster)?;
                cluster.fleetctl_machine()?.read([
                    "sh",
                    "-ec",
                    CONFIGURE_PACEMAKER,
                    "sh",
                    address,
                ])?;
            }
        }
        Ok(())
    }

    /// Requests a planned move.
    pub(super) fn move_to(self, cluster: &Cluster, target: &Machine) -> Result<()> {
        match self {
            Manager::Flotilla => {
                drop(cluster.fleetctl(&format!("move address.service {}", target.id()))?)
            }
            Manager::Keepalived => {
                for machine in cluster.lab.machines() {
                    let preferred = u8::from(machine.name() == target.name());
                    machine.read(["sh", "-c", &format!("echo {preferred} >/run/preferred")])?;
                }
            }
            Manager::Pacemaker => {
                let location = format!(
                    "<constraints><rsc_location id='preferred' rsc='address' node='{}' score='INFINITY'/></constraints>",
                    target.name()
                );
                target.read([
                    "cibadmin",
                    "--replace",
                    "--scope",
                    "constraints",
                    "--xml-text",
                    &location,
                ])?;
            }
        }
        Ok(())
    }

    /// Waits until all machines can take the address.
    pub(super) fn wait_for_members(self, cluster: &Cluster) -> Result<()> {
        let machines = cluster.lab.machines();
        let check = match self {
            Manager::Flotilla => return cluster.wait_for_members(machines.len()),
            Manager::Keepalived => "systemctl is-active keepalived.service",
            Manager::Pacemaker => "sleep 1; crm_mon --one-shot | grep -F 'Online: [ m1 m2 m3 ]'",
        };
        machines.iter().try_for_each(|machine| {
            wait_for(self.daemon(), RECOVERY_TIMEOUT, || {
                machine.read(["sh", "-c", check]).map(drop)
            })
        })
    }
}

fn keepalived_conf(address: &str) -> String {
    format!(
        "track_file preferred {{
            file /run/preferred
            init_file 0
        }}
        vrrp_instance address {{
            interface host0
            virtual_router_id 51
            virtual_ipaddress {{
                {address}/16
            }}
            track_file {{
                preferred weight 50
            }}
        }}\n"
    )
}

fn corosync_conf(machines: &[Machine]) -> String {
    let node = |(machine, id): (&Machine, u32)| {
        format!(
            "node {{\nname: {}\nnodeid: {id}\nring0_addr: {}\n}}\n",
            machine.name(),
            machine.address()
        )
    };
    let nodes: String = machines.iter().zip(1..).map(node).collect();
    // a container cannot lock its memory or enlarge the buffers of sockets
    format!(
        "totem {{\nversion: 2\ncluster_name: bench\n}}\n\
         system {{\nallow_knet_handle_fallback: yes\nmove_to_root_cgroup: no\n}}\n\
         quorum {{\nprovider: corosync_votequorum\n}}\n\
         nodelist {{\n{nodes}}}\n"
    )
}
