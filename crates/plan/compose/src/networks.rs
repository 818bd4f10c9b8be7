//! The networks and the ports of a service.

use model::requirements::port_variable;

use crate::Converter;
use crate::unit::{Unit, safe_name};
use crate::variables::{CLOSE, OPEN};
use crate::yaml::Node;

impl Converter<'_> {
    pub(crate) fn convert_networks(&mut self, name: &str, service: &mut Node, unit: &mut Unit) {
        let mut first_instance = Unit::new("Container");
        let mut line = None;
        let has_own_ports = service.get("network_mode").is_none();
        for port in service.take_items("ports") {
            let Some(text) = self.convert_port(name, port.clone()) else {
                continue;
            };
            if let Some((address, target)) = without_published_port(&text) {
                if has_own_ports {
                    self.publish_automatic_port(&port, address, target, unit);
                } else {
                    self.note(&port, "podman ignores this port, because of network_mode");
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
        for link in service.take_items("links") {
            let needed = link.text().split(':').next().unwrap_or_default();
            unit.add_to(
                "Unit",
                "After",
                &format!("{}.service", self.own_name(needed)),
            );
        }
        if let Some(mode) = service.take_text("network_mode") {
            let shared = mode.strip_prefix("service:");
            let shared = shared.map(|other| format!("{}.container", self.own_name(other)));
            return unit.add("Network", &shared.unwrap_or(mode));
        }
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
                    .map(|it| it.text().to_owned()),
            );
            let mut options = Vec::from_iter(aliases.iter().map(|it| format!("alias={it}")));
            for (key, option) in [("ipv4_address", "ip"), ("ipv6_address", "ip6")] {
                options.extend(details.take_text(key).map(|it| format!("{option}={it}")));
            }
            let joined = self.network(&network, &details);
            unit.add("Network", &format!("{joined}:{}", options.join(",")));
            self.report_rest(details, &format!("{name}.networks.{network}"));
        }
    }

    /// Publishes a port of the container at one that its machine chooses. The cluster does not learn
    /// which port podman would choose.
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
        let links = self.services.values().filter_map(|it| it.get("links"));
        let links = links
            .flat_map(Node::descendants)
            .filter_map(|it| it.text().split_once(':'));
        let aliases = links
            .filter(|it| it.0 == name && it.1 != name)
            .map(|it| it.1);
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
            return existing;
        }
        let mut unit = Unit::new("Network");
        if let Some(name) = network.take_text("name") {
            unit.add("NetworkName", &name);
        }
        // the containers of a network run on one machine, so an overlay is a bridge
        let driver = network.take_text("driver");
        if let Some(driver) = driver.filter(|it| !["bridge", "overlay"].contains(&it.as_str())) {
            unit.add("Driver", &driver);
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
        if let Some(driver) = addresses.take_text("driver").filter(|it| it != "default") {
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
            let address = if address.contains(':') {
                format!("[{address}]")
            } else {
                address
            };
            text = format!("{address}:{published}:{target}");
            text.extend(port.take_text("protocol").map(|it| format!("/{it}")));
            // descriptions, and the choice of a routing mesh, which the cluster does not have
            for key in ["name", "app_protocol", "mode"] {
                port.take(key);
            }
            self.report_rest(port.clone(), &format!("{name}.ports"));
        }
        let text = text.trim_start_matches(':');
        let numbers = text.split('/').next().unwrap_or_default();
        let number = numbers.rsplit([':', '-']).next().unwrap_or_default();
        if number.parse::<u16>().is_err() {
            self.report(&port, "expected a port such as 8080:80");
            return None;
        }
        Some(text.to_owned())
    }
}

/// Returns the address and the container's port, if a `PublishPort=` leaves the machine's port open.
fn without_published_port(text: &str) -> Option<(&str, &str)> {
    let (machine, target) = text.rsplit_once(':').unwrap_or(("", text));
    let (address, published) = machine.rsplit_once(':').unwrap_or(("", machine));
    ["", "0"].contains(&published).then_some((address, target))
}

/// The name of a network, a volume or a secret that exists without this application.
pub(crate) fn external_name(key: &str, definition: &Node) -> Option<String> {
    let external = definition
        .get("external")
        .filter(|it| it.is_true() || it.is_map())?;
    let name = external.get("name").or(definition.get("name"));
    Some(name.map_or(key, Node::text).to_owned())
}
