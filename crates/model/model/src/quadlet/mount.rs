//! One volume or bind mount of a Quadlet.

use super::QuadletName;

/// The paths of a machine that hold none of a service's data.
const WITHOUT_DATA: [&str; 13] = [
    "/dev",
    "/etc/localtime",
    "/etc/timezone",
    "/lib/modules",
    "/proc",
    "/run",
    "/sys",
    "/tmp",
    "/var/run",
    "%T",
    "%d",
    "%t",
    "/usr",
];

/// A value of `Volume=` or `Mount=` that has a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    /// What is mounted.
    pub source: MountSource,
    /// Whether the container can change it.
    pub is_writable: bool,
    option: MountOption,
    /// The value, divided at its separators.
    fields: Vec<String>,
    source_field: usize,
}

/// What a container mounts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MountSource {
    /// The volume or image of another Quadlet.
    Quadlet(QuadletName),
    /// A volume by its name in podman.
    Volume(String),
    /// A path beside the Quadlet, without `./`.
    Relative(String),
    /// A path of the machine.
    Path(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MountOption {
    Volume,
    Mount,
}

impl Mount {
    /// Parses `SOURCE:TARGET[:OPTIONS]`.
    pub fn of_volume(value: &str) -> Option<Mount> {
        let fields = Vec::from_iter(value.splitn(3, ':').map(str::to_owned));
        fields.get(1)?;
        let mut options = fields.get(2).into_iter().flat_map(|it| it.split(','));
        Some(Mount {
            source: MountSource::parse(&fields[0]),
            // `O` keeps the changes in a layer that ends with the container
            is_writable: !options.any(|option| ["ro", "O"].contains(&option)),
            option: MountOption::Volume,
            source_field: 0,
            fields,
        })
    }

    /// Parses `type=bind,source=SOURCE,...`.
    pub fn of_mount(value: &str) -> Option<Mount> {
        let fields = Vec::from_iter(value.split(',').map(str::to_owned));
        let (source_field, source) = fields.iter().enumerate().find_map(|(index, field)| {
            let source = field.strip_prefix("source=").or(field.strip_prefix("src="));
            Some((index, source?))
        })?;
        let is_read_only = |field: &String| {
            let field = field.strip_suffix("=true").unwrap_or(field);
            ["ro", "readonly", "type=image", "type=artifact"].contains(&field)
        };
        Some(Mount {
            source: MountSource::parse(source),
            is_writable: !fields.iter().any(is_read_only),
            option: MountOption::Mount,
            source_field,
            fields,
        })
    }

    /// Whether the container writes to a path of the machine that may hold its data.
    pub fn writes_to_machine(&self) -> bool {
        let MountSource::Path(path) = &self.source else {
            return false;
        };
        let is_below = |directory: &&str| {
            let rest = path.strip_prefix(directory);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        self.is_writable && !path.ends_with(".sock") && !WITHOUT_DATA.iter().any(is_below)
    }

    /// Whether podman can keep the changes to a directory in a layer above it.
    pub fn can_be_layered(&self) -> bool {
        self.option == MountOption::Volume && self.source != MountSource::Relative(".".to_owned())
    }

    /// The value of `Volume=` that keeps the changes to the source in the directory `upper`.
    pub fn as_layered(&self, upper: &str, work: &str) -> String {
        let mut options = self.fields.get(2).into_iter().flat_map(|it| it.split(','));
        let owner = if options.any(|option| option == "U") {
            ",U"
        } else {
            ""
        };
        format!(
            "{}:O,upperdir={upper},workdir={work}{owner}",
            self.fields[..2].join(":")
        )
    }

    /// The value with another source.
    pub fn with_source(&self, source: &str) -> String {
        let mut fields = self.fields.clone();
        let (prefix, separator) = match self.option {
            MountOption::Volume => ("", ":"),
            MountOption::Mount => ("source=", ","),
        };
        fields[self.source_field] = format!("{prefix}{source}");
        fields.join(separator)
    }

    /// The value for files that other units share: read-only, with their owner, and with a shared
    /// label of SELinux.
    pub fn as_shared(&self) -> String {
        let (kept, options) = match self.option {
            MountOption::Volume => {
                let options = self.fields.get(2).into_iter().flat_map(|it| it.split(','));
                (self.fields[..2].join(":") + ":", Vec::from_iter(options))
            }
            MountOption::Mount => (
                String::new(),
                Vec::from_iter(self.fields.iter().map(String::as_str)),
            ),
        };
        let shared = options.into_iter().filter_map(|option| {
            match (option.split('=').next().unwrap_or(option), option) {
                ("rw" | "U" | "chown", _) | (_, "ro=false" | "readonly=false") => None,
                (_, "Z") => Some("z"),
                (_, "relabel=private") => Some("relabel=shared"),
                _ => Some(option),
            }
        });
        let options = Vec::from_iter(shared.chain(self.is_writable.then_some("ro")));
        kept + &options.join(",")
    }
}

impl MountSource {
    fn parse(source: &str) -> MountSource {
        // other specifiers stand for directories
        let is_name = ["%i", "%j", "%n", "%N", "%p", "%H"].map(|it| source.starts_with(it));
        let is_path =
            source.contains('/') || (source.starts_with(['%', '$']) && !is_name.contains(&true));
        if source.starts_with('.') {
            MountSource::Relative(normalize(source))
        } else if is_path {
            MountSource::Path(source.to_owned())
        } else {
            let quadlet = QuadletName::parse(source);
            quadlet.map_or_else(
                || MountSource::Volume(source.to_owned()),
                MountSource::Quadlet,
            )
        }
    }
}

/// A relative path without `./` and repeated slashes.
pub fn normalize(path: &str) -> String {
    let names = Vec::from_iter(path.split('/').filter(|name| !["", "."].contains(name)));
    if names.is_empty() {
        ".".to_owned()
    } else {
        names.join("/")
    }
}
