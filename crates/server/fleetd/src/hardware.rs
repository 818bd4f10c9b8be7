//! What tells this machine from a copy of its disk: a MAC address.

use std::path::Path;

use nix::ifaddrs::getifaddrs;

/// A network interface.
struct Interface {
    index: usize,
    mac: [u8; 6],
    is_card: bool,
}

/// Returns the machine's [`hardware_id`](model::Machine::hardware_id); empty if it has no interface.
pub(crate) fn hardware_id() -> String {
    // a container may see the sysfs of its host, so the interfaces are not read from there
    let interfaces = getifaddrs().into_iter().flatten().filter_map(|entry| {
        let link = *entry.address?.as_link_addr()?;
        let sysfs = Path::new("/sys/class/net").join(&entry.interface_name);
        Some(Interface {
            index: link.ifindex(),
            mac: link.addr()?,
            is_card: sysfs.join("device").exists(),
        })
    });
    let mac = choose(interfaces).into_iter().flatten();
    mac.map(|byte| format!("{byte:02x}")).collect()
}

/// The lowest address of a network card: cards may be found in another order at each boot. A container
/// has none, and uses its first interface. The addresses of later ones, such as bridges, may be copied
/// with the disk.
fn choose(interfaces: impl Iterator<Item = Interface>) -> Option<[u8; 6]> {
    let with_address = interfaces.filter(|it| it.mac != [0; 6]);
    let first = with_address.min_by_key(|it| ((!it.is_card).then_some(it.index), it.mac));
    first.map(|it| it.mac)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_card_counts_or_else_the_first_interface() {
        let choose = |interfaces: &[(u8, bool)]| {
            let numbered = interfaces.iter().enumerate();
            let interfaces = numbered.map(|(index, &(byte, is_card))| Interface {
                index,
                mac: [byte; 6],
                is_card,
            });
            choose(interfaces).map(|mac| mac[0])
        };
        assert_eq!(choose(&[(0, false)]), None);
        assert_eq!(choose(&[(0, false), (9, false), (2, false)]), Some(9));
        assert_eq!(choose(&[(2, false), (9, true), (8, true)]), Some(8));
    }
}
