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
    /// The index of the source in `fields`.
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
        let mut options = fields.get(2).into_iter().flat_map(|list| list.split(','));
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

    /// The path in the container.
    pub fn target(&self) -> Option<&str> {
        match self.option {
            MountOption::Volume => self.fields.get(1).map(String::as_str),
            MountOption::Mount => self.fields.iter().find_map(|field| {
                let (key, value) = field.split_once('=')?;
                ["dst", "dest", "destination", "target"]
                    .contains(&key)
                    .then_some(value)
            }),
        }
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

    /// Whether the mount can become an overlay, which leaves the shipped directory unchanged and
    /// keeps the container's writes elsewhere. That needs `Volume=`, with a source other than the
    /// Quadlet's whole directory.
    pub fn can_be_layered(&self) -> bool {
        self.option == MountOption::Volume && self.source != MountSource::Relative(".".to_owned())
    }

    /// Whether podman gives the source to the container's user.
    pub fn changes_owner(&self) -> bool {
        let is_owner = |option: &str| ["U", "chown"].contains(&option.trim_end_matches("=true"));
        self.options().into_iter().any(is_owner)
    }

    /// The value of `Volume=` that keeps the changes to the source in the directory `upper`.
    pub fn as_layered(&self, upper: &str, work: &str) -> String {
        let paths = self.fields[..2].join(":");
        format!("{paths}:O,upperdir={upper},workdir={work}")
    }

    /// The mount with a path of the machine as its source.
    pub fn with_source(mut self, path: &str) -> Mount {
        self.fields[self.source_field] = match self.option {
            MountOption::Volume => path.to_owned(),
            MountOption::Mount => format!("source={path}"),
        };
        self.source = MountSource::Path(path.to_owned());
        self
    }

    /// The value of its option.
    pub fn to_value(&self) -> String {
        self.fields.join(match self.option {
            MountOption::Volume => ":",
            MountOption::Mount => ",",
        })
    }

    /// The value for files that other units may share: read-only, and with a shared label of SELinux.
    /// For example, `/srv/conf:/conf:rw,Z` becomes `/srv/conf:/conf:z,ro`.
    pub fn as_shared(&self) -> String {
        let paths = match self.option {
            MountOption::Volume => self.fields[..2].join(":") + ":",
            MountOption::Mount => String::new(),
        };
        let shared = self.options().into_iter().filter_map(|option| {
            match (option.split('=').next().unwrap_or(option), option) {
                ("rw", _) | (_, "ro=false" | "readonly=false") => None,
                (_, "Z") => Some("z"),
                (_, "relabel=private") => Some("relabel=shared"),
                _ => Some(option),
            }
        });
        let options = Vec::from_iter(shared.chain(self.is_writable.then_some("ro")));
        paths + &options.join(",")
    }

    /// All fields of `Mount=`, or the options after the paths of `Volume=`.
    fn options(&self) -> Vec<&str> {
        let skipped = match self.option {
            MountOption::Volume => 2,
            MountOption::Mount => 0,
        };
        let fields = self.fields.iter().skip(skipped);
        fields.flat_map(|field| field.split(',')).collect()
    }
}

impl MountSource {
    fn parse(source: &str) -> MountSource {
        // these specifiers expand to names, as in the volume `%N-data`; others, such as `%h`, are
        // taken for directories
        let starts_with_name = ["%i", "%j", "%n", "%N", "%p", "%H"]
            .iter()
            .any(|specifier| source.starts_with(*specifier));
        let is_path = source.contains('/') || (source.starts_with(['%', '$']) && !starts_with_name);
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
