//! The files that let systemd add the addresses of units before their start, and remove them after
//! their end (`Address=`).
//!
//! Each unit has a drop-in that pulls in one `fleet-address@.service` for each of its addresses. These
//! services stop when no unit needs them.

use model::Requirements;
use model::address::{ADDRESS_SERVICE, address_service};
use unitfile::UnitName;

use super::drop_in::DropIn;
use super::own_services::address_template;
use super::{FileError, UnitFiles, write_if_changed};

const DROP_IN: DropIn = DropIn::Lasting("zz-fleet-address.conf");

impl UnitFiles {
    /// Binds a unit to its addresses. Returns whether systemd must reload its files.
    pub(super) fn write_addresses(
        &self,
        name: &UnitName,
        requirements: &Requirements,
    ) -> Result<bool, FileError> {
        let addresses = &requirements.addresses;
        if addresses.is_empty() || name.is_template() {
            return self.remove_addresses(name);
        }
        let template = self.directories.runtime_units.join(ADDRESS_SERVICE);
        write_if_changed(&template, &address_template(&self.directories).text)?;
        let services: Vec<String> = addresses
            .iter()
            .filter_map(|address| Some(address_service(address.ip())?.to_string()))
            .collect();
        let services = services.join(" ");
        let dependency = if requirements.start_first {
            "Wants"
        } else {
            "Requires"
        };
        let drop_in = format!(
            "# written by fleetd because of Address=: adds the addresses while the unit runs\n\
             [Unit]\n{dependency}={services}\nAfter={services}\n"
        );
        self.write_drop_in(name, DROP_IN, &drop_in)
    }

    /// Removes what binds a unit to its addresses. Returns whether there was something.
    pub(super) fn remove_addresses(&self, name: &UnitName) -> Result<bool, FileError> {
        self.remove_drop_in(name, DROP_IN)
    }
}
