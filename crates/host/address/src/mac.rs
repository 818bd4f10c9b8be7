//! The hardware addresses of Ethernet.

pub(crate) type Mac = [u8; 6];

/// Formats a MAC address as `ip link` does.
pub(crate) fn format_mac(mac: Mac) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}
