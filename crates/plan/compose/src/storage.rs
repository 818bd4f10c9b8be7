//! The volumes, secrets and configs of a service.

use crate::networks::external_name;
use crate::service::build_context;
use crate::unit::{Unit, safe_name};
use crate::yaml::Node;
use crate::{Converter, Entry, Output};

/// Options of a mount that only Docker Desktop or Docker's volumes know.
const WITHOUT_EFFECT: [&str; 4] = ["cached", "delegated", "consistent", "rw"];

/// An item of `volumes`, in either syntax.
struct Mount {
    /// Empty for an anonymous volume.
    source: String,
    target: String,
    options: Vec<String>,
}

impl Mount {
    fn of(item: &Node) -> Mount {
        let mut parts = Vec::from_iter(item.text().splitn(3, ':'));
        if item.is_map() {
            let text = |key| item.get(key).map_or("", Node::text);
            let is_read_only = item.get("read_only").is_some_and(Node::is_true);
            parts = vec![
                text("source"),
                text("target"),
                if is_read_only { "ro" } else { "" },
            ];
        } else if parts.len() == 1 {
            parts.insert(0, "");
        }
        let options = parts.get(2).into_iter().flat_map(|it| it.split(','));
        let options = options.filter(|it| !it.is_empty() && !WITHOUT_EFFECT.contains(it));
        let mut source = parts[0].to_owned();
        if item.get("type").is_some_and(|it| it.text() == "bind")
            && !source.starts_with(['/', '.', '~'])
        {
            source.insert_str(0, "./");
        }
        if source.len() > 1 {
            source.truncate(source.trim_end_matches('/').len());
        }
        Mount {
            source,
            target: parts[1].to_owned(),
            options: options.map(str::to_owned).collect(),
        }
    }

    fn is_writable(&self) -> bool {
        !self.options.iter().any(|it| it == "ro")
    }
}

/// Whether a path of the machine is most likely a directory for data: not a file, nor the kernel's.
fn may_be_created(path: &str) -> bool {
    let is_file = path
        .rsplit('/')
        .next()
        .is_some_and(|it| it.contains('.') && !it.ends_with(".d"));
    let of_system = [
        "/dev",
        "/etc/localtime",
        "/etc/timezone",
        "/lib",
        "/proc",
        "/run",
        "/sys",
        "/usr",
        "/var/run",
    ];
    path != "/"
        && !is_file
        && !of_system
            .iter()
            .any(|it| std::path::Path::new(path).starts_with(it))
}

impl Converter<'_> {
    pub(crate) fn convert_storage(&mut self, name: &str, service: &mut Node, unit: &mut Unit) {
        for item in service.take_items("volumes") {
            self.convert_mount(name, item, unit);
        }
        for secret in service.take_items("secrets") {
            self.convert_secret(secret, unit);
        }
        for config in service.take_items("configs") {
            self.convert_config(config, unit);
        }
    }

    fn convert_mount(&mut self, name: &str, mut item: Node, unit: &mut Unit) {
        let mut mount = Mount::of(&item);
        if item.take_text("type").as_deref() == Some("tmpfs") {
            let size = item.take("tmpfs").and_then(|mut it| it.take_text("size"));
            let size = size.map(|it| format!(":size={it}")).unwrap_or_default();
            return unit.add("Tmpfs", &format!("{}{size}", mount.target));
        }
        let source = match mount.source.chars().next() {
            None => String::new(),
            Some('/') if mount.source.ends_with("/docker.sock") => {
                let message = "podman's socket takes the place of Docker's; it shows the containers of one machine";
                self.note(&item, message);
                unit.add_to("Unit", "Wants", "podman.socket");
                unit.add_to("Unit", "After", "podman.socket");
                "/run/podman/podman.sock".to_owned()
            }
            Some('/') => {
                // Docker creates a missing directory, and podman does not
                if mount.is_writable() && may_be_created(&mount.source) {
                    unit.add_command("ExecStartPre", &["mkdir", "-p", &mount.source]);
                }
                mount.source.clone()
            }
            Some('.' | '~') => self.relative_source(name, &item, &mount),
            Some(_) => self.volume(&mount.source, &item),
        };
        if item.is_map() {
            let mut bind = item.take("bind").unwrap_or_default();
            mount.options.extend(
                ["selinux", "propagation"]
                    .iter()
                    .filter_map(|key| bind.take_text(key)),
            );
            bind.take("create_host_path");
            let mut volume = item.take("volume").unwrap_or_default();
            mount
                .options
                .extend(volume.take_flag("nocopy").then(|| "nocopy".to_owned()));
            self.report_rest(volume, "volumes.volume");
            for key in ["source", "target", "read_only", "consistency"] {
                item.take(key);
            }
            self.report_rest(bind, "volumes.bind");
            self.report_rest(item, "volumes");
        }
        let value = format!("{source}:{}:{}", mount.target, mount.options.join(","));
        unit.add("Volume", value.trim_matches(':'));
    }

    /// Files travel with the unit, and every viewer can read them. Data must not become such files.
    fn relative_source(&mut self, name: &str, item: &Node, mount: &Mount) -> String {
        let source = &mount.source;
        let mut path = source.strip_prefix("./").unwrap_or(source);
        let build = self.services.get(name).and_then(|it| it.get("build"));
        if path == "." && build.is_some_and(|it| build_context(it) == ".") {
            return format!("./build/{}", self.own_name(name));
        }
        // a home directory without data is as good as any other place
        if let Some((home, below)) = self.project.variable("HOME").zip(path.strip_prefix("~/"))
            && self.project.entry(&format!("{home}/{below}")) == Entry::Nothing
            && self.project.entry(below) == Entry::Nothing
        {
            path = below;
        }
        if path == "." || path.starts_with('~') || path.split('/').any(|it| it == "..") {
            let message = format!(
                "{source} cannot travel with the unit; mount a subdirectory, or an absolute path of the machine"
            );
            self.report(item, message);
            return source.clone();
        }
        match self.project.entry(path) {
            Entry::Directory if mount.is_writable() && !self.project.is_public_text(path) => {
                let message = format!(
                    "{source} may hold data, and is not copied; add :ro to ship it with the unit, or bring the data to the unit's machine"
                );
                self.report(item, message);
            }
            Entry::Directory | Entry::File if path.split('/').next() == Some("credentials") => {
                self.report(
                    item,
                    format!("{source} would become a credential; use \"secrets\""),
                );
            }
            entry @ (Entry::Directory | Entry::File) => {
                if entry == Entry::Directory && mount.is_writable() {
                    let message = format!(
                        "{source} travels with the unit, and every viewer can read it; the container's changes stay on its machine"
                    );
                    self.note(item, message);
                }
                self.write(item.line, path.to_owned(), Output::Copy(path.to_owned()));
            }
            // a relative directory belongs to one unit
            Entry::Nothing if self.users_of(source) > 1 => {
                let file = format!("{}.volume", self.own_name(path));
                self.write_unit(item.line, file.clone(), &Unit::new("Volume"));
                return file;
            }
            Entry::Nothing => {}
        }
        format!("./{path}")
    }

    fn users_of(&self, source: &str) -> usize {
        let lists = self.services.values().filter_map(|it| it.get("volumes"));
        let mounts = |list: &&Node| {
            (*list)
                .clone()
                .into_items()
                .iter()
                .any(|it| Mount::of(it).source == source)
        };
        lists.filter(mounts).count()
    }

    /// Writes the `.volume` if the application owns it. Returns the name for `Volume=`.
    fn volume(&mut self, name: &str, user: &Node) -> String {
        let mut volume = self.volumes.get(name).cloned().unwrap_or_else(|| {
            self.report(
                user,
                format!("the volume {name} is not defined; add it to \"volumes\""),
            );
            Node::default()
        });
        if let Some(existing) = external_name(name, &volume) {
            return existing;
        }
        volume.take("external");
        let mut unit = Unit::new("Volume");
        if let Some(name) = volume.take_text("name") {
            unit.add("VolumeName", &name);
        }
        if let Some(driver) = volume.take_text("driver").filter(|it| it != "local") {
            unit.add("Driver", &driver);
        }
        let mut options = volume.take("driver_opts").unwrap_or_default();
        for (key, option) in [("type", "Type"), ("device", "Device"), ("o", "Options")] {
            if let Some(value) = options.take_text(key) {
                unit.add(option, &value);
            }
        }
        for (label, value) in volume.take_entries("labels") {
            unit.add_words("Label", &[format!("{label}={}", value.text())]);
        }
        let path = format!("{}.volume", self.own_name(name));
        self.write_unit(volume.line, path.clone(), &unit);
        self.report_rest(options, &format!("volumes.{name}.driver_opts"));
        self.report_rest(volume, &format!("volumes.{name}"));
        path
    }

    fn convert_secret(&mut self, mut item: Node, unit: &mut Unit) {
        let name = item
            .take_text("source")
            .unwrap_or_else(|| item.text().to_owned());
        let definition = self.secrets.get(&name).cloned().unwrap_or_default();
        let credential = external_name(&name, &definition).unwrap_or_else(|| {
            let credential = self.own_name(&name);
            self.write_content(&item, &definition, format!("credentials/{credential}"));
            credential
        });
        let target = item.take_text("target").unwrap_or(name);
        let mut value = format!("{credential},target={target}");
        for key in ["uid", "gid", "mode"] {
            value.extend(
                item.take_text(key)
                    .map(|it| format!(",{key}={}", it.replace("0o", "0"))),
            );
        }
        unit.add("Secret", &value);
        if item.is_map() {
            self.report_rest(item, "secrets");
        }
    }

    fn convert_config(&mut self, mut item: Node, unit: &mut Unit) {
        let name = item
            .take_text("source")
            .unwrap_or_else(|| item.text().to_owned());
        let definition = self.configs.get(&name).cloned().unwrap_or_default();
        let path = format!("configs/{}", safe_name(&name));
        self.write_content(&item, &definition, path.clone());
        let target = item
            .take_text("target")
            .unwrap_or_else(|| format!("/{name}"));
        unit.add("Volume", &format!("./{path}:{target}:ro"));
        if item.is_map() {
            self.report_rest(item, "configs");
        }
    }

    /// Writes the value of a secret or a config.
    fn write_content(&mut self, user: &Node, definition: &Node, path: String) {
        let text = |key| definition.get(key).map(Node::text);
        let file = text("file").filter(|it| self.project.entry(it) == Entry::File);
        let variable = text("environment").and_then(|it| self.variables.get(it));
        let content = text("content").map(str::to_owned).or(variable);
        match file
            .map(|it| Output::Copy(it.to_owned()))
            .or(content.map(Output::Text))
        {
            Some(output) => self.write(user.line, path, output),
            None => self.report(user, format!("its value was not found; put it into {path}")),
        }
    }
}
