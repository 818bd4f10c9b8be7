//! The volumes, temporary file systems and devices of a service.

use std::path::Path;

use crate::Converter;
use crate::networks::external_name;
use crate::unit::{INSTANCE, Unit};
use crate::yaml::Node;

/// Options of a mount that only Docker Desktop or Docker's volumes know.
const WITHOUT_EFFECT: [&str; 4] = ["cached", "delegated", "consistent", "rw"];

/// An item of `volumes`, in either syntax.
#[derive(Clone)]
pub(crate) struct Mount {
    /// Empty for an anonymous volume.
    pub(crate) source: String,
    pub(crate) target: String,
    pub(crate) options: Vec<String>,
    /// Whether Docker creates a directory if the source is missing.
    pub(crate) creates_source: bool,
}

impl Mount {
    /// Reads the short syntax `[SOURCE:]TARGET[:OPTIONS]`, or the long syntax, which is a map.
    pub(crate) fn of(item: &Node) -> Mount {
        let mut parts = Vec::from_iter(item.text().splitn(3, ':'));
        if item.is_map() {
            let text = |key| item.get(key).map_or("", Node::text);
            let is_read_only = item.get("read_only").is_some_and(Node::is_true);
            parts = vec![
                text("source"),
                text("target"),
                if is_read_only { "ro" } else { "" },
            ];
        } else if matches!(parts[..], [_] | [_, "ro" | "rw"]) {
            // `/data` and `/data:ro` are anonymous volumes, which have no source
            parts.insert(0, "");
        }
        let options = parts.get(2).into_iter().flat_map(|list| list.split(','));
        let options =
            options.filter(|option| !option.is_empty() && !WITHOUT_EFFECT.contains(option));
        let mut source = parts[0].to_owned();
        if item.get("type").is_some_and(|kind| kind.text() == "bind")
            && !source.starts_with(['/', '.', '~'])
        {
            source.insert_str(0, "./");
        }
        if source.len() > 1 {
            source.truncate(source.trim_end_matches('/').len());
        }
        let creates = item
            .get("bind")
            .and_then(|bind| bind.get("create_host_path"));
        let target = parts[1]
            .strip_suffix('/')
            .filter(|path| !path.is_empty())
            .unwrap_or(parts[1]);
        Mount {
            source,
            target: target.to_owned(),
            creates_source: creates.is_none_or(Node::is_true),
            options: options.map(str::to_owned).collect(),
        }
    }

    /// The value of `Volume=`.
    pub(crate) fn to_value(&self) -> String {
        let value = format!("{}:{}:{}", self.source, self.target, self.options.join(","));
        value.trim_end_matches(':').to_owned()
    }

    pub(crate) fn is_writable(&self) -> bool {
        !self.options.iter().any(|option| option == "ro")
    }
}

pub(crate) fn looks_like_file(path: &str) -> bool {
    Path::new(path)
        .extension()
        .is_some_and(|extension| extension != "d")
        || path.ends_with(".env")
}

/// Whether a path belongs to the kernel or the operating system of a machine.
pub(crate) fn is_of_system(path: &str) -> bool {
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
    path == "/"
        || of_system
            .iter()
            .any(|directory| Path::new(path).starts_with(directory))
}

/// Adds a `Tmpfs=` that starts empty by default, as with Docker. podman would fill it with the
/// files of the image.
fn add_tmpfs(target: &str, mut options: Vec<String>, unit: &mut Unit) {
    if !options.iter().any(|option| option.ends_with("tmpcopyup")) {
        options.push("notmpcopyup".to_owned());
    }
    unit.add("Tmpfs", &format!("{target}:{}", options.join(",")));
}

impl Converter<'_> {
    pub(crate) fn convert_mounts(&mut self, name: &str, service: &mut Node, unit: &mut Unit) {
        for mut item in service.take_items("volumes") {
            let mount = Mount::of(&item);
            match item.take_text("type").as_deref() {
                None | Some("bind" | "volume") => self.convert_mount(name, item, mount, unit),
                Some("tmpfs") => self.convert_tmpfs(&item, mount, unit),
                Some(other) => self.report(
                    &item,
                    format!("a mount of the type {other} is not converted; add Mount="),
                ),
            }
        }
        for item in service.take_items("tmpfs") {
            let (target, options) = item.text().split_once(':').unwrap_or((item.text(), ""));
            if item.is_map() {
                self.report(&item, "expected a path such as /run:size=1m");
            } else if !target.is_empty() {
                add_tmpfs(
                    target,
                    options.split_terminator(',').map(str::to_owned).collect(),
                    unit,
                );
            }
        }
        for device in service.take_items("devices") {
            self.convert_device(&device, unit);
        }
    }

    fn convert_device(&mut self, device: &Node, unit: &mut Unit) {
        self.note_ignored(device, "devices", &["source", "target", "permissions"]);
        let source = device.get("source").unwrap_or(device).text();
        let text = |key, default| device.get(key).map_or(default, Node::text);
        let value = match (text("target", source), text("permissions", "rwm")) {
            ("", _) if source.is_empty() => return,
            (target, "rwm") if target == source => source.to_owned(),
            (target, "rwm") => format!("{source}:{target}"),
            (target, permissions) => format!("{source}:{target}:{permissions}"),
        };
        unit.add_words("AddDevice", &[value]);
    }

    fn convert_tmpfs(&mut self, item: &Node, mut mount: Mount, unit: &mut Unit) {
        let mut details = item.get("tmpfs").cloned().unwrap_or_default();
        self.note_ignored(item, "volumes", &["target", "read_only", "tmpfs"]);
        self.note_ignored(&details, "volumes.tmpfs", &["size", "mode"]);
        mount
            .options
            .extend(details.take_text("size").map(|it| format!("size={it}")));
        mount
            .options
            .extend(self.take_mode(&mut details).map(|it| format!("mode={it}")));
        add_tmpfs(&mount.target, mount.options, unit);
    }

    fn convert_mount(&mut self, name: &str, mut item: Node, mut mount: Mount, unit: &mut Unit) {
        mount.source = match mount.source.chars().next() {
            // an anonymous volume gets a name, or podman would remove it at each restart
            None if self.replicas(name) == 1 => {
                self.implied_volume(&item, &format!("{name}:{}", mount.target), "")
            }
            None => format!(
                "{}-{INSTANCE}",
                self.own_name(&format!("{name}:{}", mount.target))
            ),
            Some('/') if mount.source.ends_with("/docker.sock") => {
                let message = "podman's socket takes the place of Docker's; it shows the containers of one machine";
                self.note(&item, message);
                unit.add_to("Unit", "Wants", "podman.socket");
                unit.add_to("Unit", "After", "podman.socket");
                "/run/podman/podman.sock".to_owned()
            }
            Some('/') => {
                // Docker creates a missing directory, and podman does not
                let is_file = looks_like_file(&mount.source) && looks_like_file(&mount.target);
                // a directory in place of a file such as /etc/machine-id would harm the machine
                let is_setting = !mount.is_writable() && mount.source.starts_with("/etc/");
                if mount.creates_source && !is_file && !is_setting && !is_of_system(&mount.source) {
                    unit.add_command("ExecStartPre", &["mkdir", "-p", &mount.source]);
                }
                mount.source.clone()
            }
            Some('.' | '~') => self.project_source(name, &item, &mount, unit),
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
        unit.add("Volume", &mount.to_value());
    }

    /// Writes a `.volume` for data that has no volume in the file, and returns the name for `Volume=`.
    pub(crate) fn implied_volume(&mut self, user: &Node, purpose: &str, header: &str) -> String {
        let mut name = self.own_name(purpose);
        // extend the name until neither a defined volume nor one for another purpose has it
        while self
            .volumes
            .keys()
            .any(|defined| self.own_name(defined) == name)
            || self
                .implied_volumes
                .get(&name)
                .is_some_and(|existing| existing != purpose)
        {
            name += "-2";
        }
        let file = format!("{name}.volume");
        self.implied_volumes.insert(name, purpose.to_owned());
        let text = format!("{header}{}", Unit::new("Volume").to_text());
        self.write(user.line, file.clone(), crate::Output::Text(text));
        file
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
            self.note(&volume, format!("podman creates {existing} empty if the unit's machine lacks it, and does not see Docker's volumes"));
            return existing;
        }
        volume.take("external");
        let mut unit = Unit::new("Volume");
        if let Some(name) = volume.take_text("name") {
            unit.add("VolumeName", &name);
        }
        if let Some(driver) = volume
            .take_text("driver")
            .filter(|driver| driver != "local")
        {
            unit.add("Driver", &driver);
        }
        let mut options = volume.take("driver_opts").unwrap_or_default();
        if let Some(device) = options
            .get("device")
            .filter(|device| device.text().starts_with('.'))
        {
            self.note(
                device,
                "the device does not travel with the unit; name an absolute path of the machine",
            );
        }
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
}
