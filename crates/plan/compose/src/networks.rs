//! The networks and the ports of a service.

use model::requirements::port_variable;

use crate::Converter;
use crate::unit::{Unit, safe_name};
use crate::variables::{CLOSE, OPEN};
use crate::yaml::Node;

/// The sysctl with the lowest port that needs no privileges. It is set to 0, because Docker lets
/// every user of a container listen on any port, and podman does not.
const FIRST_USER_PORT: &str = "net.ipv4.ip_unprivileged_port_start";

impl Converter<'_> {
    /// Publishes the service's ports, and then joins its networks.
    pub(crate) fn convert_networks(&mut self, name: &str, service: &mut Node, unit: &mut Unit) {
        self.publish_ports(name, service, unit);
        self.allow_low_ports(service, unit);
        if let Some(mode) = service.take_text("network_mode") {
            let shared = mode.strip_prefix("service:");
            let shared = shared.map(|other| format!("{}.container", self.own_name(other)));
            unit.add("Network", &shared.unwrap_or(mode));
        } else if self.joins_host(service) {
            service.take("networks");
            unit.add("Network", "host");
        } else {
            self.join_networks(name, service, unit);
        }
    }

    /// Converts `ports`. With several replicas, fixed ports go into a drop-in of the first instance.
    fn publish_ports(&mut self, name: &str, service: &mut Node, unit: &mut Unit) {
        let mut first_instance = Unit::new("Container");
        // where the Compose file has the last port of `first_instance`; none without such a port
        let mut line = None;
        let has_own_ports = has_bridge_mode(service);
        for port in service.take_items("ports") {
            let Some(text) = self.convert_port(name, port.clone()) else {
                continue;
            };
            if !has_own_ports {
                self.note(&port, "podman ignores this port, because of network_mode");
            }
            let published = text.rsplit(':').nth(1);
            if self.project.uses_front() && matches!(published, Some("80" | "443")) {
                self.report(&port, "the front has this port; remove the project's own proxy, or give the service a Domain= instead");
            }
            if let Some((address, target)) = without_published_port(&text) {
                if has_own_ports {
                    self.publish_automatic_port(&port, address, target, unit);
                }
            } else if self.replicas(name) > 1 {
                let message = "there is no routing mesh, so only the first instance publishes this port; the others are reached in the network";
                self.note(&port, message);
                first_instance.add("PublishPort", &text);
                line = Some(port.line);
            } else {
                unit.add("PublishPort", &text);
            }
        }
        if let Some(line) = line {
            let path = format!("{}@1.container.d/ports.conf", self.own_name(name));
            self.write_unit(line, path, &first_instance);
        }
    }

    /// Sets [`FIRST_USER_PORT`] in the container's own network namespace, unless the service does.
    fn allow_low_ports(&self, service: &Node, unit: &mut Unit) {
        let sysctls = service
            .get("sysctls")
            .cloned()
            .unwrap_or_default()
            .into_entries();
        if has_bridge_mode(service)
            && !self.joins_host(service)
            && sysctls.iter().all(|(key, _)| *key != FIRST_USER_PORT)
        {
            unit.add("Sysctl", &format!("{FIRST_USER_PORT}=0"));
        }
    }

    /// Adds a `Network=` for each of the service's `networks`, or for the default network.
    fn join_networks(&mut self, name: &str, service: &mut Node, unit: &mut Unit) {
        let mut networks = service.take_entries("networks");
        if networks.is_empty() {
            networks.push(("default".to_owned(), Node::default()));
        }
        for (network, mut details) in networks {
            let mut aliases = self.link_aliases(name);
            aliases.extend(
                details
                    .take_items("aliases")
                    .iter()
                    .map(|alias| alias.text().to_owned()),
            );
            let mut options = Vec::from_iter(aliases.iter().map(|it| format!("alias={it}")));
            for (key, option) in [
                ("ipv4_address", "ip"),
                ("ipv6_address", "ip6"),
                ("mac_address", "mac"),
            ] {
                options.extend(
                    details
                        .take_text(key)
                        .map(|value| format!("{option}={value}")),
                );
            }
            let joined = self.network(&network, &details);
            unit.add("Network", &format!("{joined}:{}", options.join(",")));
            self.report_rest(details, &format!("{name}.networks.{network}"));
        }
    }

    /// Whether the service's only network is the external network `host`. That is how a Swarm stack
    /// asks for the machine's network.
    fn joins_host(&self, service: &Node) -> bool {
        let networks = service
            .get("networks")
            .cloned()
            .unwrap_or_default()
            .into_entries();
        let external = |name: &str| external_name(name, self.networks.get(name)?);
        matches!(&networks[..], [(name, _)] if external(name).as_deref() == Some("host"))
    }

    /// Publishes a port of the container with `Port=NAME:auto` where possible. If podman chose the
    /// number instead, the cluster would not learn it.
    fn publish_automatic_port(
        &mut self,
        port: &Node,
        address: &str,
        target: &str,
        unit: &mut Unit,
    ) {
        let (number, protocol) = target.split_once('/').unwrap_or((target, "tcp"));
        if number.contains('-') || !["", "0.0.0.0"].contains(&address) {
            let message = "podman chooses the published port, so it is no endpoint; for an endpoint, name a single port without an address";
            self.note(port, message);
            let text = format!("{address}::{target}");
            return unit.add("PublishPort", text.strip_prefix("::").unwrap_or(&text));
        }
        let name = match (number, protocol) {
            ("80", "tcp") => "http".to_owned(),
            ("443", "tcp") => "https".to_owned(),
            _ => safe_name(&format!("{protocol}-{number}")),
        };
        let variable = port_variable(&name);
        unit.add("PublishPort", &format!("{OPEN}{variable}{CLOSE}:{target}"));
        unit.add_to("X-Fleet", "Port", &format!("{name}:auto"));
    }

    /// The name of a service, and those that the `links` of others give it.
    fn link_aliases(&self, name: &str) -> Vec<String> {
        let links = self
            .services
            .values()
            .filter_map(|service| service.get("links"));
        let links = links
            .flat_map(Node::descendants)
            .filter_map(|link| link.text().split_once(':'));
        let aliases = links
            .filter(|(linked, alias)| *linked == name && *alias != name)
            .map(|(_, alias)| alias);
        std::iter::once(name)
            .chain(aliases)
            .map(str::to_owned)
            .collect()
    }

    /// Writes the `.network` if the application owns it. Returns the name for `Network=`.
    fn network(&mut self, name: &str, user: &Node) -> String {
        let mut network = self.networks.get(name).cloned().unwrap_or_default();
        if name != "default" && !self.networks.contains_key(name) {
            self.report(
                user,
                format!("the network {name} is not defined; add it to \"networks\""),
            );
        }
        if let Some(existing) = external_name(name, &network) {
            self.note(&network, format!("podman must have the network {existing} on the unit's machine; for that of another set, write Network=NAME.network"));
            return existing;
        }
        let mut unit = Unit::new("Network");
        if let Some(name) = network.take_text("name") {
            unit.add("NetworkName", &name);
        }
        match network.take_text("driver").as_deref() {
            None | Some("bridge") => {}
            Some("overlay") => self.note(
                &network,
                format!(
                    "the overlay {name} becomes a bridge, so its containers run on one machine"
                ),
            ),
            Some(driver) => unit.add("Driver", driver),
        }
        network.take("attachable");
        network.take("external");
        for (key, option) in [("internal", "Internal"), ("enable_ipv6", "IPv6")] {
            if network.take_flag(key) {
                unit.add(option, "true");
            }
        }
        for (key, option) in [("labels", "Label"), ("driver_opts", "Options")] {
            for (name, value) in network.take_entries(key) {
                unit.add_words(option, &[format!("{name}={}", value.text())]);
            }
        }
        let mut addresses = network.take("ipam").unwrap_or_default();
        if let Some(driver) = addresses
            .take_text("driver")
            .filter(|driver| driver != "default")
        {
            unit.add("IPAMDriver", &driver);
        }
        for mut range in addresses.take_items("config") {
            for (key, option) in [
                ("subnet", "Subnet"),
                ("gateway", "Gateway"),
                ("ip_range", "IPRange"),
            ] {
                if let Some(value) = range.take_text(key) {
                    unit.add(option, &value);
                }
            }
            self.report_rest(range, &format!("networks.{name}.ipam.config"));
        }
        let stem = if name == "default" {
            self.name.clone()
        } else {
            self.own_name(name)
        };
        let path = format!("{stem}.network");
        self.write_unit(network.line, path.clone(), &unit);
        self.report_rest(addresses, &format!("networks.{name}.ipam"));
        self.report_rest(network, &format!("networks.{name}"));
        path
    }

    /// Returns the value of `PublishPort=`.
    fn convert_port(&mut self, name: &str, mut port: Node) -> Option<String> {
        let mut text = port.text().to_owned();
        if port.is_map() {
            let [address, published, target] = ["host_ip", "published", "target"]
                .map(|key| port.take_text(key).unwrap_or_default());
            text = format!("{address}:{published}:{target}");
            text.extend(
                port.take_text("protocol")
                    .map(|protocol| format!("/{protocol}")),
            );
            // descriptions, and the choice of a routing mesh, which the cluster does not have
            for key in ["name", "app_protocol", "mode"] {
                port.take(key);
            }
            self.report_rest(port.clone(), &format!("{name}.ports"));
        }
        // both syntaxes are now `[[ADDRESS:]PUBLISHED:]TARGET`, which is read from the right
        let mut fields = text.trim_end_matches("/tcp").rsplitn(3, ':');
        let [target, mut published, address] = [(); 3].map(|()| fields.next().unwrap_or_default());
        if target.split(['/', '-']).next()?.parse::<u16>().is_err() {
            self.report(&port, "expected a port such as 8080:80");
            return None;
        }
        if let Some((first, _)) = published.split_once('-').filter(|_| !target.contains('-')) {
            self.note(
                &port,
                format!("podman does not choose among {published}, so the port is {first}"),
            );
            published = first;
        }
        let address = address.trim_matches(['[', ']']);
        if address.starts_with("127.") || address == "::1" {
            self.note(&port, format!("{address} is open only on the machine that the cluster chooses; for a proxy on another machine, remove the address"));
        } else if !["", "0.0.0.0", "::"].contains(&address) {
            self.note(&port, format!("the unit's machine must have {address}; add MachineID= or Address= in [X-Fleet]"));
        }
        if address.contains(':') {
            return Some(format!("[{address}]:{published}:{target}"));
        }
        Some(
            format!("{address}:{published}:{target}")
                .trim_start_matches(':')
                .to_owned(),
        )
    }
}

/// Whether `network_mode` is absent or names the bridge, so that the container has its own ports.
fn has_bridge_mode(service: &Node) -> bool {
    service
        .get("network_mode")
        .is_none_or(|mode| ["", "bridge", "default"].contains(&mode.text()))
}

/// Returns the address and the container's port if a `PublishPort=` names no port of the machine,
/// as in `80` or `127.0.0.1::80`.
fn without_published_port(text: &str) -> Option<(&str, &str)> {
    let (machine, target) = text.rsplit_once(':').unwrap_or(("", text));
    let (address, published) = machine.rsplit_once(':').unwrap_or(("", machine));
    ["", "0"].contains(&published).then_some((address, target))
}

/// The name of a network, a volume or a secret that exists without this application.
pub(crate) fn external_name(key: &str, definition: &Node) -> Option<String> {
    let external = definition
        .get("external")
        .filter(|external| external.is_true() || external.is_map())?;
    let name = external.get("name").or(definition.get("name"));
    Some(name.map_or(key, Node::text).to_owned())
}
