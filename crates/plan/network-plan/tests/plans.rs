//! Plays the files in `scenarios`. The machine `N` has the address 10.213.0.N and the key `N`; the
//! plans are those of machine 9.
#![allow(clippy::unwrap_used)]

use model::network::{DEFAULT_RANGE, Network, Peer};
use model::requirements::Exposure;
use network_plan::{
    Bridge, Holders, Host, Listener, Mesh, Owner, Paths, Protocol, Remote, TunnelChange, Tunnels,
    filter, tunnel_changes,
};
use unitfile::UnitFile;

#[derive(Default)]
struct Machine {
    holders: Holders,
    paths: Paths,
    tunnels: Tunnels,
    previous: Tunnels,
    ports: Exposure,
    units: Vec<String>,
    host: Host,
}

fn peer(id: &str, behind_nat: bool) -> Peer {
    Peer {
        address: format!("10.213.0.{id}").parse().unwrap(),
        key: id.to_owned(),
        behind_nat,
    }
}

impl Machine {
    fn play(&mut self, mesh: &mut Mesh, line: &str) -> String {
        match Vec::from_iter(line.split(' '))[..] {
            ["activate"] => mesh.network.active = true,
            ["close"] => mesh.network.closed = true,
            ["prefer", id] => mesh.others.get_mut(id).unwrap().pinned = true,
            ["bridge", name, ports, network] => self.host.bridges.push(Bridge {
                name: name.to_owned(),
                leads_elsewhere: ports != "veths",
                networks: vec![network.parse().unwrap()],
            }),
            ["listens", protocol, address, cgroup] => {
                return self.listen(protocol, address, cgroup);
            }
            ["records", state, changed] => {
                let recorded = (state != "none").then_some(Network {
                    range: DEFAULT_RANGE,
                    active: state != "trial",
                    closed: state == "closed",
                });
                let verdict = if mesh.is_newer_than(recorded, changed.parse().ok()) {
                    "repaired"
                } else {
                    "followed"
                };
                return format!("{state} {changed}: {verdict}\n");
            }
            ["behind-nat"] => mesh.own.behind_nat = true,
            ["member", id, at] => {
                let remote = Remote {
                    peer: peer(id, at == "nat"),
                    endpoint: at.parse().ok(),
                    pinned: false,
                };
                mesh.others.insert(id.parse().unwrap(), remote);
            }
            ["remove", id] => _ = mesh.others.remove(id),
            ["claim", ip, id] => {
                _ = self
                    .holders
                    .insert(ip.parse().unwrap(), id.parse().unwrap())
            }
            ["sends-from", id, at] => self.tunnels.get_mut(id).unwrap().endpoint = at.parse().ok(),
            ["interface-vanishes"] => self.previous = std::mem::take(&mut self.tunnels),
            ["probes", count, "answered-by", ref ids @ ..] => {
                (0..count.parse().unwrap()).for_each(|_: u32| self.paths.probed(mesh));
                ids.iter()
                    .for_each(|id| self.paths.answered(&id.parse().unwrap()));
            }
            ["round-after", seconds] => {
                let elapsed = std::time::Duration::from_secs(seconds.parse().unwrap());
                return format!(
                    "due after {seconds} s: {}\n",
                    self.paths.is_round_due(mesh, elapsed)
                );
            }
            ["unit", name, ref lines @ ..] => {
                let file = UnitFile::parse(lines.join("\n").as_bytes()).unwrap();
                self.units.push(name.to_owned());
                self.ports.add(Exposure::of(
                    &name.parse().unwrap(),
                    &file,
                    &Default::default(),
                ));
            }
            ["route", to] => {
                return format!(
                    "{to} collides: {}; when it appears later: {}\n",
                    mesh.collides_with(&to.parse().unwrap(), false),
                    mesh.collides_with(&to.parse().unwrap(), true)
                );
            }
            ["state"] => return format!("{:?}\n", self.paths.state(mesh, String::new())),
            ["filter", ref how @ ..] => {
                self.host.ssh_ports = [2222].into();
                self.host.has_collision = how == ["colliding"];
                return filter(mesh, &self.ports, &self.host);
            }
            ["plan"] => {
                let text = self.apply(mesh);
                assert_eq!(self.apply(mesh), "", "the second plan changes nothing");
                return if text.is_empty() {
                    "nothing changes\n".to_owned()
                } else {
                    text
                };
            }
            _ => panic!("unknown line: {line}"),
        }
        String::new()
    }

    fn listen(&mut self, protocol: &str, address: &str, cgroup: &str) -> String {
        let owner = Owner::of(cgroup, |unit| self.units.contains(&unit.to_string()));
        let line = format!("{address}: {owner:?}\n");
        let protocol = if protocol == "tcp" {
            Protocol::Tcp
        } else {
            Protocol::Udp
        };
        self.host.listeners.insert(Listener {
            protocol,
            address: address.parse().unwrap(),
            owner,
        });
        line
    }

    fn apply(&mut self, mesh: &Mesh) -> String {
        let changes = tunnel_changes(
            mesh,
            &self.holders,
            &self.paths,
            &self.tunnels,
            &self.previous,
        );
        let lines = changes.into_iter().map(|change| match change {
            TunnelChange::Remove(key) => {
                self.tunnels.remove(&key);
                format!("remove {key}\n")
            }
            TunnelChange::Set(key, new) => {
                let at = new
                    .endpoint
                    .map(|it| format!(" at {it}"))
                    .unwrap_or_default();
                let tunnel = self.tunnels.entry(key.clone()).or_default();
                (tunnel.addresses, tunnel.endpoint) =
                    (new.addresses, new.endpoint.or(tunnel.endpoint));
                format!("set {key} {:?}{at}\n", tunnel.addresses)
            }
        });
        lines.collect()
    }
}

#[test]
fn scenarios() {
    testkit::scenario::play("tests/scenarios", || {
        let mut machine = Machine::default();
        let mut mesh = Mesh {
            network: Network {
                range: DEFAULT_RANGE,
                active: false,
                closed: false,
            },
            changed: Some(100),
            own: peer("9", false),
            port: 7443,
            others: Default::default(),
            awaited: Vec::new(),
        };
        move |line: &str| machine.play(&mut mesh, line)
    });
}
