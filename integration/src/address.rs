//! The addresses of machines in the lab's network, 10.99.0.0/16.

use std::net::Ipv4Addr;

/// The address of a machine: 10.99.0.11 for the first.
pub(crate) fn machine_address(number: usize) -> Ipv4Addr {
    let number = u32::try_from(number).unwrap_or(u32::MAX);
    Ipv4Addr::from_bits(
        Ipv4Addr::new(10, 99, 0, 10)
            .to_bits()
            .saturating_add(number),
    )
}
