//! systemd-resolved on a machine of a lab.

use std::process::Command;

use anyhow::Result;

use crate::{Machine, shell};

/// Downloads systemd-resolved for the release whose root is `$1`, and unpacks it into `resolved`.
///
/// The script runs on the host. It does not install the package, which would replace the host's
/// resolv.conf. For another release than the host's, apt gets separate package lists.
const UNPACK: &str = r#"[ ! -d resolved ] || exit 0
    version=$(dpkg-query --admindir="$1/var/lib/dpkg" -W -f '${Version}' systemd)
    if [ "$1" = / ]; then set --; else
        mkdir -p lists/partial
        set -- -o Dir::Etc::SourceList="$1/etc/apt/sources.list" -o Dir::Etc::SourceParts=- \
            -o Dir::Etc::TrustedParts="$1/etc/apt/trusted.gpg.d" -o Dir::State::Lists="$PWD/lists" \
            -o Dir::Cache="$PWD/lists"
        apt-get "$@" update
    fi
    apt-get "$@" download "systemd-resolved=$version"
    dpkg-deb -x systemd-resolved*.deb resolved"#;

const INSTALL: &str = r#"cd /mnt/shared/resolved
    cp -R usr/* /usr/; [ ! -d lib ] || cp -R lib/* /usr/lib/
    systemd-sysusers; systemctl reload dbus
    printf '[Resolve]\nLLMNR=no\nMulticastDNS=no\n%s\n' "$1" >/etc/systemd/resolved.conf
    rm /etc/systemd/system/systemd-resolved.service; systemctl daemon-reload
    systemctl start systemd-resolved
    ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf"#;

impl Machine {
    /// Installs systemd-resolved with these lines of resolved.conf(5), and makes the machine use it.
    ///
    /// # Errors
    /// apt cannot fetch the package, or the service does not start.
    pub fn install_resolved(&self, options: &str) -> Result<()> {
        let mut unpack = Command::new("sh");
        unpack
            .args(["-ec", UNPACK, "sh"])
            .arg(self.release.path("/"));
        shell::read(unpack.current_dir(self.shared_storage()))?;
        self.read(["sh", "-ec", INSTALL, "sh", options]).map(drop)
    }
}
