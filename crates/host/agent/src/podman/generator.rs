//! Runs podman's generator on private directories.
//!
//! The input may come from anyone who can read the cluster's units, so the generator runs as a user
//! without rights. It sees the machine's devices, on which `AddDevice=-/dev/x` depends.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::time::Duration;

use os::command;
use os::program::{Run, service};
use quadlet::GeneratorInput;

use super::{Podman, transient};

const PROPERTIES: [&str; 8] = [
    "DynamicUser=yes",
    "ProtectSystem=strict",
    "ProtectHome=yes",
    "RestrictAddressFamilies=AF_UNIX",
    "RestrictNamespaces=yes",
    "CapabilityBoundingSet=",
    "RuntimeMaxSec=60",
    "LogLevelMax=warning",
];

/// Runs the program `$0` on each directory.
const SCRIPT: &str = r#"for d; do QUADLET_UNIT_DIRS=$d "$0" -dryrun -no-kmsg-log 2>&1; echo; echo "end of $d"; done"#;

const VERSION_TIMEOUT: Duration = Duration::from_secs(20);

/// Includes the time until systemd has started the service.
const GENERATOR_TIMEOUT: Duration = Duration::from_secs(150);

impl Podman {
    /// Something that changes when podman is installed, upgraded or removed. It costs one system call.
    pub(crate) fn installation(&self) -> Option<(u64, i64, u64)> {
        let file = fs::metadata(&self.generator).ok()?;
        Some((file.ino(), file.mtime(), file.len()))
    }

    /// The version, such as `5.4.2`.
    ///
    /// # Errors
    /// podman is not installed, or its generator does not tell the version.
    pub(crate) async fn version(&self) -> io::Result<String> {
        let text = command!(&self.generator, "-version")
            .run(VERSION_TIMEOUT)
            .await?;
        let version = text.lines().next().map(str::to_owned);
        version.ok_or_else(|| io::Error::other("its generator has no version"))
    }

    /// Returns the service of each input, or the generator's message about it.
    ///
    /// # Errors
    /// The generator cannot be run.
    pub(crate) async fn generate(
        &self,
        inputs: &[GeneratorInput],
    ) -> io::Result<Vec<Result<String, String>>> {
        let root = tempfile::Builder::new()
            .prefix("quadlets-")
            .tempdir_in(&self.runtime_directory)?;
        fs::set_permissions(root.path(), Permissions::from_mode(0o755))?;
        let mut directories = Vec::new();
        for (index, input) in inputs.iter().enumerate() {
            let directory = root.path().join(index.to_string());
            fs::create_dir(&directory)?;
            for (name, text) in &input.files {
                fs::write(directory.join(name), text)?;
            }
            directories.push(directory.display().to_string());
        }
        let generator = self.generator.display().to_string();
        let mut line = vec!["/bin/sh", "-c", SCRIPT, &generator];
        line.extend(directories.iter().map(String::as_str));
        let properties = PROPERTIES.map(|property| format!("--property={property}"));
        let description = "Generate services from Quadlets";
        let mut process = service("systemd-run", description, &properties, &line).start()?;
        let ended = process.wait(GENERATOR_TIMEOUT).await?;
        let mut rest = ended.output.as_str();
        let services = inputs.iter().zip(&directories).map(|(input, directory)| {
            let parts = rest.split_once(&format!("\nend of {directory}\n"));
            let (own, others) = parts.ok_or_else(|| transient::error_in(&ended.errors))?;
            rest = others;
            Ok(input.service(own, directory))
        });
        services.collect()
    }
}
