//! Carries out the build that another fleetctl has sent. fleetd starts this as a service, with limits
//! for its memory, and with a storage of podman below [`BUILDS_DIRECTORY`].
//!
//! Each namespace has its own storage. No build can therefore change the images of running units, or
//! the cache of another namespace.

use std::fs::{self, File};
use std::io::{self, BufRead as _, Read as _};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use client::Client;
use model::resources::format_size;
use os::command;
use os::program::{NO_LIMIT, Run};
use quadlet::{BUILDS_DIRECTORY, SentImage};
use terminal::output;

use super::Engine;
use super::engine::LIMIT;
use super::remote::{END, Message, Outcome};
use crate::quadlets::sending::{LeakedSecret, send_built};

const STORAGE_VARIABLE: &str = "CONTAINERS_STORAGE_CONF";

/// The size of all storages together at which the least recently used ones are deleted.
const MAX_CACHE_BYTES: u64 = 10 << 30;

/// A build ends when less than a tenth of the disk is free, within these bounds.
const RESERVE_BYTES: (u64, u64) = (1 << 30, 5 << 30);
const DISK_INTERVAL: Duration = Duration::from_millis(200);

/// A line of JSON has up to four bytes for each byte of a secret.
const MAX_MESSAGE_BYTES: u64 = 32 << 20;

/// Reads a request from the standard input, builds its image, and gives that to the cluster.
///
/// # Errors
/// The build fails, the disk is nearly full, or the client has left.
pub async fn serve(client: &Client) -> Result<()> {
    // with any other storage, this would remove the containers of units
    let (all, configuration) = (
        Path::new(BUILDS_DIRECTORY),
        std::env::var(STORAGE_VARIABLE).unwrap_or_default(),
    );
    let directory = Path::new(&configuration)
        .parent()
        .filter(|it| it.parent() == Some(all));
    let directory = directory.context("only fleetd runs this command; use \"fleetctl apply\"")?;
    os::file::create_directory(all, 0o700)?;
    let lock = File::create(all.join(".lock"))?;
    if lock.try_lock().is_err() {
        output::print("Waiting for another build on this machine");
        lock.lock()?;
    }
    // a build that was killed has left its files, and has not trimmed the cache
    trim(all).await?;
    configure_storage(directory)?;
    remove_containers().await?;
    let (result, is_disk_full) = tokio::select! {
        result = build(client, directory) => (result, false),
        result = watch_disk(directory) => (result, true),
    };
    end_steps().await;
    remove_containers().await?;
    if is_disk_full
        || result
            .as_ref()
            .is_err_and(|error| error.is::<LeakedSecret>())
    {
        os::file::remove_all(directory)?;
    }
    trim(all).await?;
    output::write_bytes(format!("{END}{}", serde_json::to_string(&result?)?).as_bytes());
    Ok(())
}

/// Deletes the files of projects, and the storages beyond the limit or on a disk without room.
async fn trim(all: &Path) -> Result<()> {
    let storages = os::file::entries(all)
        .map(|it| it.path())
        .filter(|it| it.is_dir());
    let mut storages = Vec::from_iter(storages);
    storages.sort_by_key(|it| std::cmp::Reverse(it.metadata().and_then(|it| it.modified()).ok()));
    let mut total = 0;
    for storage in storages {
        os::file::remove_all(&storage.join("context"))?;
        let temporary = os::file::entries(storage.join("tmp"));
        for entry in temporary.filter(|it| {
            !it.file_name()
                .to_string_lossy()
                .starts_with("buildah-cache")
        }) {
            os::file::remove_all(&entry.path())?;
        }
        let printed = command!("du", "--summarize", "--block-size=1", &storage)
            .run(NO_LIMIT)
            .await?;
        total += printed
            .split('\t')
            .next()
            .unwrap_or_default()
            .parse::<u64>()?;
        let (free, reserve) = space(all)?;
        if total > MAX_CACHE_BYTES || free < reserve {
            os::file::remove_all(&storage)?;
        }
    }
    Ok(())
}

fn configure_storage(directory: &Path) -> io::Result<()> {
    os::file::create_directory(&directory.join("tmp"), 0o700)?;
    let path = directory.display();
    let storage = format!(
        "[storage]\ndriver = \"overlay\"\ngraphroot = \"{path}/storage\"\nrunroot = \"{path}/run\"\n\
         [storage.options.overlay]\nskip_mount_home = \"true\"\n"
    );
    os::file::replace(&directory.join("storage.conf"), storage)
}

/// Removes the containers of steps that were killed.
async fn remove_containers() -> Result<()> {
    let leftovers = command!("podman", "ps", "--all", "--external", "--quiet")
        .run(LIMIT)
        .await?;
    for container in leftovers.lines() {
        command!("podman", "rm", "--force", container)
            .run(NO_LIMIT)
            .await?;
    }
    Ok(())
}

async fn build(client: &Client, directory: &Path) -> Result<Outcome> {
    let context = directory.join("context");
    let target = context.clone();
    let Message { request, ignored } = os::task::spawn_blocking(move || receive(&target)).await??;
    let [dockerfile, ignore_file] = ["Dockerfile", "ignored"].map(|it| directory.join(it));
    fs::write(&dockerfile, &request.dockerfile)?;
    fs::write(&ignore_file, ignored)?;
    let engine = Engine {
        program: "podman",
        options: vec![
            format!("--ignorefile={}", ignore_file.display()),
            // by default, systemd would run each step outside of this service and its limits
            "--cgroup-manager=cgroupfs".to_owned(),
            format!("--cgroup-parent={}/steps", divide_cgroup()?),
        ],
        log: Some(output::print),
    };
    let work = async {
        output::print(&format!(
            "Building on {}",
            fs::read_to_string("/proc/sys/kernel/hostname")?
        ));
        for image in procfile::base_images(&request.dockerfile, &request.arguments) {
            copy_from_machine(&image).await?;
        }
        if let Some((id, files)) = request.earlier.filter(|_| !request.assets.is_empty()) {
            // the cache may have lost the image with the previous assets
            let has_it = command!("podman", "image", "exists", id.to_string())
                .run(LIMIT)
                .await
                .is_ok();
            if !has_it {
                copy_from_machine(&SentImage { id, files }.reference()).await?;
            }
        }
        engine.build_in(&request, &context, &dockerfile).await?;
        send_built(client, &request).await
    };
    tokio::select! {
        outcome = work => outcome,
        _ = os::task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())) => bail!("the client has left"),
    }
}

fn receive(context: &Path) -> Result<Message> {
    let (mut input, mut line) = (io::stdin().lock(), String::new());
    input
        .by_ref()
        .take(MAX_MESSAGE_BYTES)
        .read_line(&mut line)?;
    // the error of serde_json could quote a secret
    let message = serde_json::from_str(&line)
        .ok()
        .context("the request is malformed or too large")?;
    tar::Archive::new(input)
        .unpack(context)
        .context("cannot receive the project")?;
    Ok(message)
}

/// Lets the build use a base image that the machine's own podman has, as one from no registry.
async fn copy_from_machine(image: &str) -> Result<()> {
    let inspect = || {
        command!(
            "podman",
            "image",
            "inspect",
            "--format={{.Id}}",
            "--",
            image
        )
    };
    let Ok(id) = inspect().env_remove(STORAGE_VARIABLE).run(LIMIT).await else {
        return Ok(());
    };
    if inspect().run(LIMIT).await.ok() != Some(id) {
        let (output, input) = io::pipe()?;
        let mut save = command!("podman", "save", "--", image);
        let mut saving = save.env_remove(STORAGE_VARIABLE).stdout(input).start()?;
        drop(save);
        command!("podman", "load", "--quiet")
            .stdin(output)
            .run(NO_LIMIT)
            .await?;
        saving.wait(NO_LIMIT).await?.checked()?;
    }
    Ok(())
}

/// The control group of this service, relative to the root.
fn service_cgroup() -> io::Result<String> {
    let text = fs::read_to_string("/proc/self/cgroup")?;
    let own = text.lines().find_map(|line| line.strip_prefix("0::"));
    Ok(own
        .ok_or(io::ErrorKind::Unsupported)?
        .trim_end_matches("/main")
        .to_owned())
}

/// Moves the processes of this service to a group below its own, and returns the service's. The
/// kernel gives no controllers to the children of a group that has processes.
fn divide_cgroup() -> Result<String> {
    let group = service_cgroup().context("a build needs cgroup v2")?;
    let directory = format!("/sys/fs/cgroup{group}");
    fs::create_dir_all(format!("{directory}/main"))?;
    for process in fs::read_to_string(format!("{directory}/cgroup.procs"))?.lines() {
        // the process may have ended
        _ = fs::write(format!("{directory}/main/cgroup.procs"), process);
    }
    Ok(group)
}

/// Kills the steps that outlive their podman, before their files are deleted.
async fn end_steps() {
    let group = service_cgroup().unwrap_or_default();
    // the group is missing if no step has run
    _ = tokio::fs::write(format!("/sys/fs/cgroup{group}/steps/cgroup.kill"), "1").await;
}

/// Fails when the disk has no more space than running units are left with.
async fn watch_disk(directory: &Path) -> Result<Outcome> {
    loop {
        let (free, reserve) = space(directory)?;
        if free < reserve {
            bail!(
                "less than {} are free in {}, which the running units need; make room there, or set On=here in [X-Build]",
                format_size(reserve),
                directory.display()
            );
        }
        tokio::time::sleep(DISK_INTERVAL).await;
    }
}

/// The free bytes of a disk, and how many must stay free.
fn space(directory: &Path) -> io::Result<(u64, u64)> {
    let disk = nix::sys::statvfs::statvfs(directory)?;
    let [size, free] =
        [disk.blocks(), disk.blocks_available()].map(|it| bytes(it, disk.fragment_size()));
    Ok((free, (size / 10).clamp(RESERVE_BYTES.0, RESERVE_BYTES.1)))
}

/// The types of both numbers differ between Linux and macOS.
fn bytes(blocks: impl Into<u64>, size: impl Into<u64>) -> u64 {
    blocks.into().saturating_mul(size.into())
}
