//! The files that let systemd add the addresses of units before their start, and remove them after
//! their end (`Address=`).
//!
//! Each unit has a drop-in that pulls in one `fleet-address@.service` for each of its addresses. These
//! services stop when no unit needs them.

use agent_plan::Version;
use model::UnitSpec;
use model::address::{ADDRESS_SERVICE, address_service};
use unitfile::UnitName;

use super::{Contents, Hook};
use crate::unit_files::drop_in::DropIn;
use crate::unit_files::own_services::address_template;
use crate::unit_files::{FileError, UnitFiles, write_if_changed};

const DROP_IN: DropIn = DropIn::Lasting("zz-fleet-address.conf");

pub(super) struct AddressesHook;

impl Hook for AddressesHook {
    fn before_write(&self, files: &UnitFiles, contents: &Contents<'_>) -> Result<bool, FileError> {
        files.write_addresses(&contents.version.spec)
    }

    fn adopt(&self, files: &UnitFiles, versions: &[&Version]) -> Result<bool, FileError> {
        // a reboot removes the template, which systemd finds again without a reload
        for version in versions {
            files.write_addresses(&version.spec)?;
        }
        Ok(false)
    }

    fn remove(&self, files: &UnitFiles, unit: &UnitName) -> Result<(), FileError> {
        files.remove_drop_in(unit, DROP_IN).map(drop)
    }
}

impl UnitFiles {
    /// Binds a unit to its addresses. Returns whether systemd must reload its files.
    fn write_addresses(&self, spec: &UnitSpec) -> Result<bool, FileError> {
        let (name, requirements) = (&spec.names.record, &spec.requirements);
        let addresses = &requirements.addresses;
        if addresses.is_empty() || name.is_template() {
            return self.remove_drop_in(name, DROP_IN);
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
}
