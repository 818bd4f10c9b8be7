//! The drop-in that gives a unit the cluster's names, also on a machine without systemd-resolved.
//!
//! A service gets a resolv.conf of its own, which takes a mount namespace. Mounts that a service makes
//! there stay hidden from the machine, so only services that may use the names get the drop-in.
//!
//! The *relay* is the local DNS server that this resolv.conf names. A unit's *view* tells the relay
//! how to answer that unit. The *resolver* is a fixed address for programs whose own configuration
//! names a DNS server.

mod docker;
mod filter;
mod mentions;

use std::net::IpAddr;
use std::time::{Duration, Instant};

use agent_plan::Version;
use dns::{UnitView, View};
use model::UnitSpec;
use model::names::{
    RELAY_INTERFACE, RELAY_LINK_SERVICE, RESOLVED_LINK_SERVICE, RESOLVER_SERVICE, RESOLVER_SOCKET,
    are_mentioned_in, are_requested, resolver_is_mentioned_in,
};
use model::requirements::{RESOLVE_NAMES, SECTION};
use quadlet::{Quadlet, marked_line, starts_with_names};
use unitfile::{UnitFile, UnitName, UnitType};

use super::shipped_files::shares_mounts;
use super::{Contents, Hook};
use crate::unit_files::drop_in::DropIn;
use crate::unit_files::error::OrFileError as _;
use crate::unit_files::{Credentials, FileError, UnitFiles, escape_specifiers};

const DROP_IN_NAME: &str = "zz-fleet-names.conf";
const DROP_IN: DropIn = DropIn::Lasting(DROP_IN_NAME);

/// Hides systemd-resolved from a service. With nss-resolve, the C library ignores resolv.conf. It
/// would ask systemd-resolved at a socket in this directory, and get the names of no namespace.
const WITHOUT_RESOLVED: &str = "TemporaryFileSystem=/run/systemd/resolve:ro\n";

/// For how long the instances of a version share one search of the machine's configuration.
const SEARCH_VALIDITY: Duration = Duration::from_secs(2);

pub(super) struct NamesHook;

impl Hook for NamesHook {
    fn before_write(&self, files: &UnitFiles, contents: &Contents<'_>) -> Result<bool, FileError> {
        files.remove_repeated_command(contents.unit())
    }

    fn after_write(&self, files: &UnitFiles, contents: &Contents<'_>) -> Result<bool, FileError> {
        files.write_names(contents.version, contents.credentials)
    }

    fn is_lacking(&self, files: &UnitFiles, spec: &UnitSpec) -> bool {
        files.lacks_view(&spec.names.record)
    }

    fn remove(&self, files: &UnitFiles, unit: &UnitName) -> Result<(), FileError> {
        files.remove_names(unit).map(drop)
    }
}

impl UnitFiles {
    /// Gives a unit the names if it uses them. Returns whether its drop-in has changed.
    ///
    /// The drop-in has three parts: dependencies on the DNS services, exceptions from the unit's
    /// sandbox so that it reaches the relay, and the options that name the relay as its name
    /// server.
    pub(crate) fn write_names(
        &self,
        version: &Version,
        credentials: &Credentials,
    ) -> Result<bool, FileError> {
        let name = &version.spec.names.record;
        let files = self.directories.names.as_ref();
        let Some(files) = files.filter(|_| uses_names(version, credentials)) else {
            return self.remove_names(name);
        };
        let quadlet = Quadlet::of(&version.file);
        // The filter is the unit's `IPAddressAllow=` and `IPAddressDeny=`. The relay applies it to
        // the name servers that it asks for the unit.
        let filter = filter::of_service(version, &self.directories);
        let is_filtered = filter.denies_any();
        let namespace = version.spec.requirements.namespace.as_ref();
        let mut view = View {
            namespace: namespace.map(ToString::to_string),
            ..View::default()
        };
        match &quadlet {
            // podman's server may ask for the container, outside of the unit's control group
            Some(quadlet) => view.servers = quadlet.relayed_servers().unwrap_or_default(),
            None if is_filtered => view.filter = filter,
            None => {}
        }
        let unit_view = files.set_view(name, &view);
        let unit_view = unit_view.or_file_error("write to", files.path())?;

        let mut drop_in = format!(
            "# written by fleetd: the unit uses the cluster's DNS names\n\
             [Unit]\nWants={RELAY_LINK_SERVICE}\nAfter={RELAY_LINK_SERVICE} {RESOLVED_LINK_SERVICE}\n"
        );
        let uses_resolver = self.mentions_resolver(version, credentials)
            || (quadlet.is_none() && self.is_resolver_configured(version));
        if uses_resolver {
            drop_in +=
                &format!("Wants={RESOLVER_SOCKET}\nAfter={RESOLVER_SOCKET} {RESOLVER_SERVICE}\n");
        }
        drop_in += "[Service]\n";
        if is_filtered {
            let addresses = Vec::from_iter(unit_view.addresses.iter().map(IpAddr::to_string));
            drop_in += &format!("IPAddressAllow={}\n", addresses.join(" "));
        }
        if lists_interfaces(&version.file) {
            drop_in += &format!("RestrictNetworkInterfaces={RELAY_INTERFACE}\n");
        }
        if let Some(commands) = self.commands_with_names(version, credentials) {
            let own_view = docker::container_view(&commands, &view);
            let own_view = own_view.map(|view| files.set_container_view(name, &view));
            let own_view = own_view
                .transpose()
                .or_file_error("write to", files.path())?;
            let options = container_options(own_view.as_ref().unwrap_or(&unit_view));
            drop_in += &format!("{options}ExecStart=\n");
            drop_in.extend(commands.iter().map(|it| format!("ExecStart={it}\n")));
        }
        drop_in += &match quadlet {
            Some(_) => container_options(&unit_view),
            None if namespace.is_some() => {
                format!("{WITHOUT_RESOLVED}{}", service_options(&unit_view))
            }
            None => service_options(&unit_view),
        };
        self.write_drop_in(name, DROP_IN, &drop_in)
    }

    /// Whether the unit file, a credential or a shipped file names the resolver.
    fn mentions_resolver(&self, version: &Version, credentials: &Credentials) -> bool {
        let manifest = version.spec.requirements.files;
        let tree = manifest.map(|manifest| self.trees.tree(manifest));
        mentions::in_unit(version, credentials, resolver_is_mentioned_in)
            || tree.is_some_and(|tree| mentions::in_tree(&tree.path, resolver_is_mentioned_in))
    }

    /// The values of `ExecStart=` with the DNS options after `docker run`; `None` if the unit keeps
    /// its commands. The options replace Docker's name servers, so the unit must request or mention
    /// the names: `Files=` is not enough.
    fn commands_with_names(
        &self,
        version: &Version,
        credentials: &Credentials,
    ) -> Option<Vec<String>> {
        // this drop-in replaces the commands of the one for containers
        let mark = |line: &String| marked_line(&version.spec.names.record, &version.file, line);
        let commands = Vec::from_iter(starts_with_names(&version.file)?.iter().map(mark));
        let wants_names = are_requested(&version.file)
            || mentions::in_unit(version, credentials, are_mentioned_in);
        (wants_names && !self.has_other_command(&version.spec.names.record)).then_some(commands)
    }

    /// Updates the drop-in of an earlier release. That of 1.3.0 has another name for the link to the
    /// relay, and those before 1.7.0 do not mark the containers of their commands. Returns whether it
    /// has changed.
    pub(crate) fn migrate_names(&self, version: &Version) -> Result<bool, FileError> {
        let name = &version.spec.names.record;
        let Ok(text) = std::fs::read_to_string(self.drop_in_path(name, DROP_IN)) else {
            return Ok(false);
        };
        let mut parts = text.split("\nExecStart=");
        let head = parts.next().unwrap_or_default();
        let mut migrated = head.replace("fleet-names-link.service", RELAY_LINK_SERVICE);
        let is_marked = text.contains(model::container::MARK);
        for line in parts {
            migrated += "\nExecStart=";
            if is_marked {
                migrated += line;
            } else {
                migrated += &marked_line(name, &version.file, line);
            }
        }
        self.write_drop_in(name, DROP_IN, &migrated)
    }

    /// Whether the machine's administrator has replaced the command of a unit.
    pub(super) fn has_other_command(&self, name: &UnitName) -> bool {
        let mut texts = self.drop_in_texts(name);
        texts.any(|text| text.contains("ExecStart=") && !text.starts_with("# written by fleetd"))
    }

    /// Removes the drop-in if it overrides `ExecStart=`, so that the next version of the unit does
    /// not run the present version's command. Returns whether it was removed.
    fn remove_repeated_command(&self, name: &UnitName) -> Result<bool, FileError> {
        let text = std::fs::read_to_string(self.drop_in_path(name, DROP_IN)).unwrap_or_default();
        if !text.contains("\nExecStart=") {
            return Ok(false);
        }
        self.remove_drop_in(name, DROP_IN)
    }

    /// Whether a configuration file of the machine names the resolver.
    fn is_resolver_configured(&self, version: &Version) -> bool {
        let mut last = self.resolver_search.lock();
        last.take_if(|(hash, at, _)| *hash != version.hash || at.elapsed() > SEARCH_VALIDITY);
        let (.., is_found) = last.get_or_insert_with(|| {
            let is_found = mentions::in_configuration(resolver_is_mentioned_in);
            (version.hash, Instant::now(), is_found)
        });
        *is_found
    }

    /// Whether a unit has the drop-in without the files that it names, as after a boot.
    pub(crate) fn lacks_view(&self, name: &UnitName) -> bool {
        let files = self.directories.names.as_ref();
        self.drop_in_path(name, DROP_IN).exists()
            && !files.is_some_and(|files| files.has_view(name))
    }

    /// Removes the drop-in. Returns whether there was one.
    fn remove_names(&self, name: &UnitName) -> Result<bool, FileError> {
        let had_names = self.remove_drop_in(name, DROP_IN)?;
        if let Some(files) = self.directories.names.as_ref().filter(|_| had_names) {
            let removed = files.remove_view(name);
            removed.or_file_error("write to", files.path())?;
        }
        Ok(had_names)
    }
}

/// Returns the options that give a service its own resolv.conf. They also hide nscd, which would
/// answer from the machine's resolv.conf. `After=` is needed because only an existing directory can
/// be hidden.
fn service_options(view: &UnitView) -> String {
    let resolv_conf = escape_specifiers(&view.resolv_conf);
    format!(
        "BindReadOnlyPaths=-{resolv_conf}:/etc/resolv.conf\nInaccessiblePaths=-/run/nscd\n\
         [Unit]\nAfter=nscd.service\n"
    )
}

/// The options that pass the DNS settings to the engine, which writes the resolv.conf of a container.
fn container_options(view: &UnitView) -> String {
    let file = escape_specifiers(&view.podman_environment);
    format!("EnvironmentFile=-{file}\n")
}

/// Whether a unit may use only the network interfaces that it lists.
fn lists_interfaces(file: &UnitFile) -> bool {
    let values = Vec::from_iter(file.values("Service", "RestrictNetworkInterfaces"));
    // an empty value resets the list, and a leading `~` makes it a list of forbidden interfaces
    let effective = values.rsplit(|value| value.is_empty()).next();
    let first = effective.and_then(<[_]>::first);
    first.is_some_and(|value| !value.starts_with('~'))
}

/// Whether a unit gets the cluster's names, because it requests or mentions them. `ResolveNames=`
/// overrides that.
///
/// A service with `Files=` counts as mentioning them, unless it shares its mounts with the machine:
/// any shipped file may contain a name, and the service has a mount namespace anyway.
fn uses_names(version: &Version, credentials: &Credentials) -> bool {
    let Version { file, spec, .. } = version;
    if spec.requirements.is_quadlet {
        return are_requested(file);
    }
    // only the machine's network has a route to the relay
    let has_own_network = file.is_enabled("Service", "PrivateNetwork")
        || file
            .values("Service", "NetworkNamespacePath")
            .next()
            .is_some();
    if spec.names.systemd.unit_type() != UnitType::Service || has_own_network {
        return false;
    }
    let choice = file.values(SECTION, RESOLVE_NAMES).last();
    if choice.is_some_and(|value| !value.trim().is_empty()) {
        return file.is_enabled(SECTION, RESOLVE_NAMES);
    }
    are_requested(file)
        || (spec.requirements.files.is_some() && !shares_mounts(version))
        || mentions::in_unit(version, credentials, are_mentioned_in)
}
