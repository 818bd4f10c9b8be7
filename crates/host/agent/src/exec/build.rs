//! Runs the build of an image as a service, `fleet:build-ID`. This machine's fleetctl does the work: it
//! has the code that builds and sends an image on any other computer.

use std::io;

use api_types::v2::exec::Frame;
use model::Namespace;
use model::resources::format_size;
use os::program::{NO_LIMIT, Process, Task, own_program};
use quadlet::BUILDS_DIRECTORY;
use tokio::net::unix::pipe;

use super::relay::Killed;
use super::streams::Streams;

/// The memory that a build needs at least, and that it leaves to the units at least.
const MIN_MEMORY: u64 = 128 << 20;

/// Starts the build. It ends when its input is closed.
pub(super) fn start(namespace: Option<&Namespace>) -> io::Result<(Streams, Process)> {
    let name = namespace.map_or("cluster".to_owned(), |name| format!("namespace-{name}"));
    let directory = format!("{BUILDS_DIRECTORY}/{name}");
    let beside_fleetd = own_program().with_file_name("fleetctl");
    let fleetctl = os::program::find(beside_fleetd).or_else(|_| os::program::find("fleetctl"))?;
    let line = [&fleetctl.display().to_string(), "build-image"];
    let runtime = format!("fleet-build-{}", os::time::unix_time().as_nanos());
    let properties = [
        format!(
            "Environment=CONTAINERS_STORAGE_CONF={directory}/storage.conf TMPDIR={directory}/tmp"
        ),
        // for the files of the secrets, which end with the service
        format!("RuntimeDirectory={runtime}"),
        format!(
            "MemoryMax={}",
            spare_memory(&std::fs::read_to_string("/proc/meminfo")?)?
        ),
    ];
    let limits = [
        "RuntimeDirectoryMode=0700",
        "MemorySwapMax=0",
        "OOMScoreAdjust=1000",
        "OOMPolicy=continue",
        "CPUWeight=10",
        "IOWeight=10",
        "Nice=10",
        "Delegate=yes",
        // the mounts of a killed build end with it
        "PrivateMounts=yes",
    ];
    let task = Task::new("Build of an image", &line).named("fleet:build");
    let mut process = task
        .properties(properties)
        .properties(limits)
        .with_input()
        .start()?;
    let input = process.input.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let streams = Streams {
        input: pipe::Sender::from_owned_fd(input.into_owned_fd()?)?,
        output: pipe::Receiver::from_owned_fd(process.take_output()?.into_owned_fd()?)?,
        errors: None,
        terminal: None,
    };
    Ok((streams, process))
}

/// Returns the last frame of a build.
pub(super) async fn wait(mut process: Process, killed: Killed) -> Frame {
    tokio::select! {
        ended = process.wait(NO_LIMIT) => match ended {
            Ok(ended) if ended.status.success() => Frame::Exit(0),
            Ok(ended) => Frame::Failure(ended.errors.lines().last().unwrap_or("the build was killed").to_owned()),
            Err(error) => Frame::Failure(error.to_string()),
        },
        _ = killed => Frame::Failure("the build was ended".to_owned()),
    }
}

/// The available memory, less a tenth of all memory for the units to grow into.
fn spare_memory(meminfo: &str) -> io::Result<u64> {
    let [total, available] = ["MemTotal:", "MemAvailable:"].map(|name| {
        let value = meminfo.lines().find_map(|line| line.strip_prefix(name));
        value
            .and_then(|it| it.trim_end_matches("kB").trim().parse::<u64>().ok())
            .unwrap_or(0)
            << 10
    });
    let spare = available.saturating_sub((total / 10).max(MIN_MEMORY));
    if spare < MIN_MEMORY {
        return Err(io::Error::other(format!(
            "only {} of memory are available, which the running units need; cordon this machine to build on another",
            format_size(available)
        )));
    }
    Ok(spare)
}

#[cfg(test)]
mod tests {
    use super::spare_memory;

    #[test]
    fn a_build_gets_only_spare_memory() {
        let spare = |available: u64| {
            spare_memory(&format!(
                "MemTotal: 4096000 kB\nMemAvailable:  {available} kB\n"
            ))
        };
        assert_eq!(spare(1_409_600).ok(), Some(1_000_000 << 10));
        assert!(spare(500_000).is_err());
    }
}
