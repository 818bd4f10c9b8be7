//! The files that tell units which name server to use.
//!
//! The *relay* is the name server of units. A [`View`] says how it answers a group of them, and the
//! *link* is the virtual interface through which they reach it. fleetd writes these files, and so
//! do the commands that connect and disconnect the relay.
//!
//! ```text
//! views.json              all views; their positions are their numbers
//! views/3/resolv.conf     what a service has in place of /etc/resolv.conf
//! views/3/podman.env      the options for podman, which writes the resolv.conf of a container
//! units/HASH              symlink to the view of the unit whose name has this hash
//! link-up                 exists while the relay can be reached
//! ```

use std::fs::{self, File};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use model::names::PODMAN_VARIABLE;
use os::parsed_file::ParsedFile;
use os::state_file::StateFile;
use unitfile::{Hash, UnitName};

use crate::files::overwrite;
use crate::resolv_conf::{self, MAX_SERVERS};
use crate::view::{MAX_VIEWS, addresses};
use crate::{NameFiles, View};

const RESOLV_CONF: &str = "resolv.conf";
const PODMAN_ENVIRONMENT: &str = "podman.env";

/// What a unit needs to use its view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnitView {
    /// The file to mount on `/etc/resolv.conf`.
    pub resolv_conf: PathBuf,
    /// An environment file with [`PODMAN_VARIABLE`].
    pub podman_environment: PathBuf,
    /// All addresses of the relay for this view. The unit uses one for each upstream name server,
    /// and the number of these may grow.
    pub addresses: Vec<IpAddr>,
}

impl NameFiles {
    /// Gives a unit a view until the next boot.
    ///
    /// # Errors
    /// A file cannot be written, or the machine's units have too many different views.
    pub fn set_view(&self, unit: &UnitName, view: &View) -> io::Result<UnitView> {
        self.link_view(&self.unit_link(unit), view)
    }

    /// Gives the containers of a unit a view that differs from that of its own processes.
    ///
    /// # Errors
    /// As for [`Self::set_view`].
    pub fn set_container_view(&self, unit: &UnitName, view: &View) -> io::Result<UnitView> {
        self.link_view(&self.container_link(unit), view)
    }

    fn link_view(&self, symlink: &Path, view: &View) -> io::Result<UnitView> {
        symlink.parent().map_or(Ok(()), fs::create_dir_all)?;
        let _lock = self.lock()?;
        let mut views = self.views();
        let number = match views.iter().position(|known| known == view) {
            Some(number) => number,
            None => {
                let number = self.free_number(views.len())?;
                views.resize(views.len().max(number + 1), View::default());
                views[number] = view.clone();
                self.write_view(number, view)?;
                StateFile::public(self.views_path()).write(&views)?;
                number
            }
        };
        os::file::replace_link(symlink, self.view_directory(number))?;
        Ok(UnitView {
            resolv_conf: symlink.join(RESOLV_CONF),
            podman_environment: symlink.join(PODMAN_ENVIRONMENT),
            addresses: addresses(number, MAX_SERVERS),
        })
    }

    /// Whether a unit has got a view since the boot.
    pub fn has_view(&self, unit: &UnitName) -> bool {
        self.unit_link(unit).exists()
    }

    /// Takes the view of a unit away, if it has one.
    ///
    /// # Errors
    /// Its symlink cannot be removed.
    pub fn remove_view(&self, unit: &UnitName) -> io::Result<()> {
        os::file::remove(self.container_link(unit))?;
        os::file::remove(self.unit_link(unit))
    }

    /// Notes whether the relay can be reached, and rewrites the files of all views accordingly.
    pub(crate) fn set_link_up(&self, is_up: bool) -> io::Result<()> {
        if is_up {
            fs::write(self.link_mark(), "")?;
        } else {
            os::file::remove(self.link_mark())?;
        }
        self.update_views()
    }

    /// Brings the files of all views in step with the machine's resolv.conf.
    pub(crate) fn update_views(&self) -> io::Result<()> {
        let _lock = self.lock()?;
        let mut views = self.views().into_iter().enumerate();
        views.try_for_each(|(number, view)| self.write_view(number, &view))
    }

    pub(crate) fn views(&self) -> Vec<View> {
        parse_views(&fs::read(self.views_path()).unwrap_or_default())
    }

    pub(crate) fn views_reader(&self) -> ParsedFile<Vec<View>> {
        ParsedFile::new(self.views_path(), parse_views)
    }

    /// Writes the resolv.conf and the podman options of a view. They name the relay while the link
    /// is up. For units in a namespace, such as `staging`, they always do, even if nothing resolves
    /// then: any other server would answer with the addresses of units outside the namespace.
    fn write_view(&self, number: usize, view: &View) -> io::Result<()> {
        let machine_conf = fs::read(resolv_conf::PATH).unwrap_or_default();
        let (content, servers) = if self.link_mark().exists() || view.namespace.is_some() {
            let count = view
                .servers(&resolv_conf::name_servers(&machine_conf))
                .len();
            let servers = addresses(number, count);
            let content = resolv_conf::with_servers(&machine_conf, &servers);
            (content.into_bytes(), servers)
        } else {
            (
                fs::read(self.resolv_conf()).unwrap_or(machine_conf),
                Vec::new(),
            )
        };
        let options = Vec::from_iter(servers.iter().map(|ip| format!("--dns={ip}"))).join(" ");
        let environment = format!("{PODMAN_VARIABLE}={options}\n");
        let directory = self.view_directory(number);
        fs::create_dir_all(&directory)?;
        overwrite(&directory.join(RESOLV_CONF), &content)?;
        overwrite(&directory.join(PODMAN_ENVIRONMENT), environment.as_bytes())
    }

    /// Returns the number for a new view. A number is reused only when all have been given out,
    /// because a process may still use a view after its unit's symlink is gone.
    fn free_number(&self, count: usize) -> io::Result<usize> {
        if count < MAX_VIEWS {
            return Ok(count);
        }
        let entries = fs::read_dir(self.directory.join("units"))?.flatten();
        let used = Vec::from_iter(entries.filter_map(|entry| fs::read_link(entry.path()).ok()));
        let free = (0..MAX_VIEWS).find(|number| !used.contains(&self.view_directory(*number)));
        free.ok_or_else(|| {
            io::Error::other(format!(
                "the units of this machine have more than {MAX_VIEWS} different namespaces and \
                 address filters"
            ))
        })
    }

    fn lock(&self) -> io::Result<File> {
        let directory = File::open(&self.directory)?;
        directory.lock().map(|()| directory)
    }

    /// The path of the symlink to a unit's view. It has the hash of the name, because the name
    /// itself could need quoting in systemd's options.
    fn unit_link(&self, unit: &UnitName) -> PathBuf {
        let name = Hash::of(unit.as_str()).to_string();
        self.directory.join("units").join(name)
    }

    fn container_link(&self, unit: &UnitName) -> PathBuf {
        self.unit_link(unit).with_extension("container")
    }

    fn view_directory(&self, number: usize) -> PathBuf {
        self.directory.join(format!("views/{number}"))
    }

    fn views_path(&self) -> PathBuf {
        self.directory.join("views.json")
    }

    /// The file that exists while units can reach the relay.
    pub fn link_mark(&self) -> PathBuf {
        self.directory.join("link-up")
    }

    /// The directory itself, for messages.
    pub fn path(&self) -> &Path {
        &self.directory
    }
}

fn parse_views(bytes: &[u8]) -> Vec<View> {
    serde_json::from_slice(bytes).unwrap_or_default()
}
