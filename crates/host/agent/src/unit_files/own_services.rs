//! The unit files of the services that the agent installs when a unit first needs them.

use std::path::Path;

use model::own_service::{ADDRESS, FENCE};
use os::program::own_program;
use systemd::own_services::{Definition, LASTING_DIRECTORY};

use super::{Directories, escape_specifiers};

impl Directories {
    /// The unit files that are known before the agent starts. With another `units_directory`, the
    /// guard's arguments depend on systemd's search path, and the agent updates the guard itself.
    pub fn definitions(&self) -> Vec<Definition> {
        let is_default = self.units == Path::new(LASTING_DIRECTORY);
        let guard = is_default.then(|| guard_service(&self.runtime_units, &self.units));
        Vec::from_iter(guard.into_iter().chain([address_template(self)]))
    }
}

pub(super) fn guard_service(tokens: &Path, drop_ins: &Path) -> Definition {
    let [program, tokens, drop_ins] = [&own_program(), tokens, drop_ins].map(escape_specifiers);
    let text = format!(
        "{}ExecStart={program} guard-lease {tokens} {drop_ins}\n\
         ExecStopPost=-/bin/sh -c {} last-resort {tokens}\n",
        fence_guard::UNIT_FILE,
        unitfile::quote_argument(fence_guard::LAST_RESORT)
    );
    Definition {
        service: FENCE,
        text,
    }
}

/// The template of the services that add addresses. systemd reads it when the first one starts.
///
/// A restart of a service would restart the units that require it. With `RefuseManualStop=`, systemd
/// refuses that, and needrestart does not try it after an upgrade of fleetd or a library.
pub(super) fn address_template(directories: &Directories) -> Definition {
    let program = escape_specifiers(&own_program());
    let addresses = escape_specifiers(&directories.addresses);
    let text = format!(
        "# written by fleetd; gives this machine an address while a unit with Address= needs it\n\
         [Unit]\nDescription=Address %i of a fleet unit\nAfter=network.target\n\
         StopWhenUnneeded=yes\nRefuseManualStop=yes\nStartLimitIntervalSec=0\nCollectMode=inactive-or-failed\n\
         [Service]\nType=notify\nExecStart={program} hold-address {addresses} %i\n\
         TimeoutStartSec=infinity\nTimeoutStopSec=5\nOOMScoreAdjust=-900\n\
         CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW\nNoNewPrivileges=yes\n\
         ProtectSystem=full\nProtectHome=yes\nPrivateTmp=yes\n\
         RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK AF_PACKET\n"
    );
    Definition {
        service: ADDRESS,
        text,
    }
}
