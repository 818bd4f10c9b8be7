//! Chooses the interface of a machine for an address.

use super::{Networks, UnitAddress};
use crate::Refusal;

impl UnitAddress {
    /// Returns the interface of a machine that gets the address: the named one, or the one with the
    /// smallest network that contains the address. `connected` has the machine's interfaces with a
    /// carrier, `disconnected` the others.
    ///
    /// # Errors
    /// The machine has no such interface, or the interface has no carrier.
    pub fn interface_in<'a>(
        &self,
        connected: &'a Networks,
        disconnected: &Networks,
    ) -> Result<&'a str, Refusal> {
        match (self.best_in(connected), self.best_in(disconnected)) {
            (Some((prefix, name)), other) if other.is_none_or(|(other, _)| other <= prefix) => {
                Ok(name)
            }
            (_, Some((_, name))) => Err(Refusal::NoCarrier(name.to_owned())),
            (_, None) => Err(Refusal::NoInterface(self.clone())),
        }
    }

    /// Returns the prefix length and the name of the interface that fits the address best.
    fn best_in<'a>(&self, networks: &'a Networks) -> Option<(u8, &'a str)> {
        if let Some(name) = &self.interface {
            return networks
                .get_key_value(name)
                .map(|(name, _)| (0, name.as_str()));
        }
        let candidates = networks.iter().flat_map(|(name, networks)| {
            let containing = networks
                .iter()
                .filter(|network| network.contains(self.ip()));
            containing.map(move |network| (network.prefix, name.as_str()))
        });
        // the longest prefix is the smallest network; the first interface wins a tie
        candidates.min_by_key(|(prefix, _)| std::cmp::Reverse(*prefix))
    }
}
