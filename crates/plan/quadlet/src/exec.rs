//! Describes the temporary container in which `fleetctl exec` runs a command while the unit's own
//! container is not running.

use unitfile::{UnitFile, UnitOption};

use crate::Quadlet;

/// The beginnings of the options that concern the unit's own program, or that only one container can
/// have. Clients must not reach the command in place of the unit.
const LEFT_OUT: [&str; 12] = [
    "CgroupsMode",
    "ContainerName",
    "Entrypoint",
    "Exec",
    "Health",
    "IP",
    "Log",
    "NetworkAlias",
    "Notify",
    "PublishPort",
    "Reload",
    "StartWithPod",
];

impl Quadlet {
    /// The same container under another name, as a job without a command. Its service's `ExecStart=`
    /// ends with the image. `arguments` are further ones for `podman run`.
    pub fn for_command(&self, name: &str, arguments: &str) -> Quadlet {
        let is_kept = |option: &&UnitOption| match option.section.as_str() {
            "Container" => !LEFT_OUT.iter().any(|it| option.name.starts_with(it)),
            "Service" => !option.name.starts_with("Exec") && option.name != "Type",
            "X-Fleet" => option.name != "Fence",
            _ => true,
        };
        let kept = self.file.read_options().iter().filter(is_kept);
        let kept = kept.cloned().map(without_aliases);
        let arguments = format!("--entrypoint= --no-healthcheck --log-driver=none {arguments}");
        let added = [
            ("Container", "ContainerName", name),
            ("Container", "PodmanArgs", &arguments),
            ("Service", "Type", "oneshot"),
        ];
        let added = added.map(|(section, name, value)| UnitOption {
            section: section.to_owned(),
            name: name.to_owned(),
            value: value.to_owned(),
        });
        Quadlet {
            name: self.name.clone(),
            // the generator refuses an empty file
            file: UnitFile::from_options(kept.chain(added).collect()).unwrap_or_default(),
        }
    }
}

/// Removes the names and addresses that `Network=NAME:OPTIONS` gives the unit's own container.
fn without_aliases(mut option: UnitOption) -> UnitOption {
    if option.name == "Network"
        && let Some((network, options)) = option.value.split_once(':')
        && options.contains('=')
    {
        option.value = network.to_owned();
    }
    option
}
