//! The files that let systemd add the addresses of units before their start, and remove them after
//! their end (`Address=`).
//!
//! Each unit has a drop-in that pulls in one `fleet-address@.service` for each of its addresses. These
//! services stop when no unit needs them.

use std::path::PathBuf;

use model::Requirements;
use model::address::{ADDRESS_SERVICE, address_service};
use os::program::own_program;
use unitfile::UnitName;

use super::drop_in::DropIn;
use super::{FileError, UnitFiles, escape_specifiers, write_if_changed};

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
        write_if_changed(&self.address_service_path(), &self.address_service())?;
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

    /// Replaces the template of the services if another release has written it. Returns whether systemd
    /// must reload its files.
    pub(crate) fn update_address_service(&self) -> Result<bool, FileError> {
        let path = self.address_service_path();
        Ok(path.exists() && write_if_changed(&path, &self.address_service())?)
    }

    fn address_service_path(&self) -> PathBuf {
        self.directories.runtime_units.join(ADDRESS_SERVICE)
    }

    /// The template of the services that add addresses. systemd reads it when the first one starts.
    ///
    /// A restart of a service would restart the units that require it. With `RefuseManualStop=`, systemd
    /// refuses that, and needrestart does not try it after an upgrade of fleetd or a library.
    fn address_service(&self) -> String {
        let program = escape_specifiers(&own_program());
        let addresses = escape_specifiers(&self.directories.addresses);
        format!(
            "# written by fleetd; gives this machine an address while a unit with Address= needs it\n\
             [Unit]\nDescription=Address %i of a fleet unit\nAfter=network.target\n\
             StopWhenUnneeded=yes\nRefuseManualStop=yes\nStartLimitIntervalSec=0\nCollectMode=inactive-or-failed\n\
             [Service]\nType=notify\nExecStart={program} hold-address {addresses} %i\n\
             TimeoutStartSec=infinity\nTimeoutStopSec=5\nOOMScoreAdjust=-900\n\
             CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW\nNoNewPrivileges=yes\n\
             ProtectSystem=full\nProtectHome=yes\nPrivateTmp=yes\n\
             RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK AF_PACKET\n"
        )
    }
}
