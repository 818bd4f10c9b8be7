//! Runs podman's generator on private directories.
//!
//! The input may come from anyone who can read the cluster's units, so the generator runs as a user
//! without rights. It sees the machine's devices, on which `AddDevice=-/dev/x` depends.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::time::Duration;

use os::command;
use os::program::{END_OF_STEP, Run, Step, Task};
use quadlet::GeneratorInput;

use super::{Podman, transient};

const PROPERTIES: [&str; 7] = [
    "ProtectSystem=strict",
    "ProtectHome=yes",
    "RestrictAddressFamilies=AF_UNIX",
    "RestrictNamespaces=yes",
    "CapabilityBoundingSet=",
    "RuntimeMaxSec=60",
    "LogLevelMax=warning",
];

const VERSION_TIMEOUT: Duration = Duration::from_secs(20);

/// Includes the time until systemd has started the service.
const GENERATOR_TIMEOUT: Duration = Duration::from_secs(150);

impl Podman {
    /// Returns the inode, time and size of the generator, which change when podman is upgraded;
    /// none if it is not installed. This costs one system call.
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
        let step = |directory: &String| Step {
            line: Vec::from([&generator, "-dryrun", "-no-kmsg-log"].map(str::to_owned)),
            variables: vec![("QUADLET_UNIT_DIRS".to_owned(), directory.clone())],
        };
        let steps = Vec::from_iter(directories.iter().map(step));
        let task = Task::each("Generate services from Quadlets", steps)
            .unprivileged()
            .properties(PROPERTIES);
        let ended = task.start()?.wait(GENERATOR_TIMEOUT).await?;
        if !ended.status.success() {
            return Err(transient::error_in(&ended.errors));
        }
        let outputs = ended.output.split(END_OF_STEP).zip(&directories);
        let services = inputs.iter().zip(outputs);
        Ok(Vec::from_iter(services.map(
            |(input, (output, directory))| input.service(output, directory),
        )))
    }
}
