//! The drop-in that gives a service the cluster's names, also on a machine without systemd-resolved.
//!
//! The service gets a resolv.conf of its own, which takes a mount namespace. Mounts that a service makes
//! there stay hidden from the machine, so only services that mention the names get the drop-in.

use std::fs;
use std::path::Path;

use agent_plan::Version;
use model::names::{RESOLVED_LINK_SERVICE, RESOLVER_SERVICE, RESOLVER_SOCKET, are_mentioned_in};
use model::requirements::{RESOLVE_NAMES, SECTION};
use unitfile::{UnitName, UnitType, expand_specifiers};

use super::tree_drop_in::shares_mounts;
use super::{
    Credential, Credentials, FileError, UnitFiles, create_directory, escape_specifiers,
    write_if_changed,
};

const DROP_IN: &str = "zz-fleet-names.conf";

/// Where scripts and configuration files are. Other directories may be on a file server that hangs.
const SEARCHED_DIRECTORIES: [&str; 3] = ["/etc", "/usr", "/opt"];

/// Larger files are programs.
const MAX_SEARCHED_BYTES: u64 = 256 << 10;

impl UnitFiles {
    /// Gives a service the names if it uses them. Returns whether systemd must reload its files.
    pub(crate) fn write_names(
        &self,
        version: &Version,
        credentials: &Credentials,
    ) -> Result<bool, FileError> {
        let name = &version.spec.names.record;
        let resolv_conf = self.directories.resolv_conf.as_deref();
        let Some(resolv_conf) = resolv_conf.filter(|_| uses_names(version, credentials)) else {
            return self.remove_names(name);
        };
        let resolv_conf = escape_specifiers(resolv_conf);
        let mut drop_in = format!(
            "# written by fleetd: the unit mentions the cluster's DNS names\n\
             [Unit]\nWants={RESOLVER_SOCKET}\n\
             After={RESOLVER_SOCKET} {RESOLVER_SERVICE} {RESOLVED_LINK_SERVICE}\n"
        );
        // podman writes the resolv.conf of a container
        if !version.spec.requirements.is_quadlet {
            drop_in += &format!("[Service]\nBindReadOnlyPaths=-{resolv_conf}:/etc/resolv.conf\n");
            // the C library would ask nscd, which reads the machine's resolv.conf
            drop_in += "InaccessiblePaths=-/run/nscd\n";
        }
        let directory = self.lasting_drop_in_directory(name);
        create_directory(&directory, 0o755)?;
        write_if_changed(&directory.join(DROP_IN), &drop_in)
    }

    /// Removes the drop-in. Returns whether there was one.
    pub(super) fn remove_names(&self, name: &UnitName) -> Result<bool, FileError> {
        self.remove_lasting_drop_in(name, DROP_IN)
    }
}

/// Whether the names occur in a service's options, in its credentials, or in a file that it names.
/// `ResolveNames=` overrides that.
///
/// Any of the files that travel with a service may have them, and it has a mount namespace anyway.
fn uses_names(version: &Version, credentials: &Credentials) -> bool {
    let Version { file, spec, .. } = version;
    if spec.requirements.is_quadlet {
        return file.is_enabled(SECTION, RESOLVE_NAMES);
    }
    let name = &spec.names.systemd;
    // the resolver listens on the machine's loopback interface
    let has_own_network = file.is_enabled("Service", "PrivateNetwork")
        || file
            .values("Service", "NetworkNamespacePath")
            .next()
            .is_some();
    if name.unit_type() != UnitType::Service || has_own_network {
        return false;
    }
    let choice = file.values(SECTION, RESOLVE_NAMES).last();
    if choice.is_some_and(|value| !value.trim().is_empty()) {
        return file.is_enabled(SECTION, RESOLVE_NAMES);
    }
    let in_credential = |credential: &Credential| match credential {
        Credential::Cluster(value) => are_mentioned_in(value),
        Credential::Machine(path) => is_in_file(path),
    };
    let options = || file.section("Service").chain(file.section("X-Fleet"));
    let with_files = options().filter(|it| {
        it.name.starts_with("Exec")
            || ["EnvironmentFile", "HealthCheck"].contains(&it.name.as_str())
    });
    let mut lines = with_files.map(|option| expand_specifiers(&option.value, name));
    (spec.requirements.files.is_some() && !shares_mounts(version))
        || options().any(|option| are_mentioned_in(option.value.as_bytes()))
        || credentials.values().any(in_credential)
        || lines.any(|line| paths_in(&line).any(is_in_file))
}

/// Returns the absolute paths in a command line, also after a prefix such as `-` or `--config=`.
fn paths_in(line: &str) -> impl Iterator<Item = &Path> {
    let words = line.split(|c: char| c.is_whitespace() || "\"';".contains(c));
    words.filter_map(|word| Some(Path::new(&word[word.find('/')?..])))
}

fn is_in_file(path: &Path) -> bool {
    let is_small_file = |it: fs::Metadata| it.is_file() && it.len() <= MAX_SEARCHED_BYTES;
    SEARCHED_DIRECTORIES.iter().any(|it| path.starts_with(it))
        && fs::metadata(path).is_ok_and(is_small_file)
        && fs::read(path).is_ok_and(|content| are_mentioned_in(&content))
}
