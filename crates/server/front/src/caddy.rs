//! Drives Caddy, and its service `fleet:front.service`.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use front_plan::Sites;
use front_plan::caddy::{ADMIN, Edition};
use front_plan::directives::own_handler;
use model::own_service::{FRONT, FRONT_GUARD};
use os::command;
use os::program::{Run, Task, find};
use os::state_file::StateFile;
use serde_json::Value;
use systemd::own_services::{self, Definition, systemctl};

/// The sites for a boot without the cluster. This file and the configurations have private keys, and only
/// root can read them.
const SITES: &str = "/var/lib/fleet/front-sites.json";
/// The last configuration that Caddy has accepted.
const CONFIGURATION: &str = "/run/fleet/front.json";
const NEXT_CONFIGURATION: &str = "/run/fleet/front-next.json";

/// The directory of the running Caddy. systemd removes it when the service ends.
pub(crate) const HOME: &str = "/run/fleet-front";

/// The stamp of the program that was started, and its port for HTTP.
const STARTED: &str = "/run/fleet/front-started.json";

/// A reload opens new sockets on Caddy's ports, and closes the old ones. With this setting, the
/// kernel passes their waiting connections on, and does not reset them. Linux has it since 5.14.
const PASS_CONNECTIONS_ON: &str = "/proc/sys/net/ipv4/tcp_migrate_req";

const TIMEOUT: Duration = Duration::from_secs(60);

/// The settings of a check. It has the front's rights, or it would accept files that the front cannot
/// read. It has a `/dev/shm` of its own, which a full disk does not affect. systemd 257 refuses that
/// as a working directory.
const CHECK_PROPERTIES: [&str; 2] = [
    "TemporaryFileSystem=/dev/shm:mode=1777",
    "Environment=HOME=/dev/shm",
];

/// Returns the handler for the directives of one site, or why Caddy refuses them.
///
/// # Errors
/// Caddy cannot be run.
#[boxed::future]
pub async fn adapt(directives: &str) -> io::Result<Result<Value, String>> {
    let task = check_with(&["adapt", "--validate", "--config", "/dev/shm/Caddyfile"])?
        .with_file(
            "/dev/shm/Caddyfile",
            ":80 {\n\timport directives\n}\n".to_owned(),
        )
        .with_file("/dev/shm/directives", format!("{directives}\n"));
    Ok(match verdict(task).await? {
        Ok(adapted) => own_handler(&serde_json::from_str(&adapted)?),
        Err(refusal) => Err(refusal.replace("/dev/shm/", "")),
    })
}

/// Returns why Caddy refuses a configuration.
pub(crate) async fn validate(configuration: &Value) -> io::Result<Result<(), String>> {
    let task = check_with(&["validate", "--config", "/dev/shm/front.json"])?
        .with_file("/dev/shm/front.json", configuration.to_string());
    Ok(verdict(task).await?.map(drop))
}

/// Describes a run of Caddy that checks something.
fn check_with(arguments: &[&str]) -> io::Result<Task> {
    let caddy = Program::find()?.path;
    let line = [&[caddy.as_str()], arguments].concat();
    Ok(Task::new("Check sites of the front", &line)
        .unprivileged()
        .properties(CHECK_PROPERTIES))
}

/// Returns the output of a check, or Caddy's complaint.
async fn verdict(check: Task) -> io::Result<Result<String, String>> {
    let ended = check.start()?.wait(TIMEOUT).await?;
    if ended.status.code().is_some_and(|code| code != 0) {
        return Ok(Err(complaint(&ended.errors)));
    }
    ended.checked().map(Ok)
}

/// Whether Caddy is running. Its admin socket shows that, because systemd removes the socket when
/// the service ends.
pub(crate) fn is_running() -> bool {
    Path::new(ADMIN.trim_start_matches("unix/")).exists()
}

/// The port on which this machine's front serves HTTP.
pub fn http_port() -> u16 {
    started().map_or(80, |(_, port)| port)
}

fn started() -> Option<(Stamp, u16)> {
    StateFile::public(STARTED).get()
}

/// The inode, size and time of a file. An upgrade changes them.
type Stamp = (u64, u64, i64);

/// The Caddy that is installed.
#[derive(PartialEq)]
pub(crate) struct Program {
    path: String,
    stamp: Stamp,
}

impl Program {
    pub(crate) fn find() -> io::Result<Program> {
        let path = find("caddy")?;
        let file = path.metadata()?;
        Ok(Program {
            path: path.display().to_string(),
            stamp: (file.ino(), file.len(), file.mtime()),
        })
    }

    pub(crate) async fn edition(&self) -> io::Result<Edition> {
        // run it as a service, because fleetd's sandbox cannot run a program that has file
        // capabilities
        let version = verdict(check_with(&["version"])?).await?;
        Ok(Edition::of(&version.unwrap_or_default()))
    }

    /// Starts Caddy, or gives it a configuration. Caddy ignores one that it has already.
    pub(crate) async fn serve(&self, configuration: &Value, ports: [u16; 2]) -> io::Result<()> {
        own_services::install(&[definition(&self.path)]).await?;
        StateFile::private(NEXT_CONFIGURATION).write(configuration)?;
        let is_reloaded = self.reload_if_possible().await?;
        // "start" does nothing, unless Caddy has ended since the reload
        let action = if is_reloaded { "start" } else { "restart" };
        fs::rename(NEXT_CONFIGURATION, CONFIGURATION)?;
        start(action, ports).await?;
        StateFile::public(STARTED).write(&(self.stamp, ports[0]))
    }

    /// Gives a running Caddy the next configuration. Returns false if Caddy needs a restart
    /// instead, because it is stopped or was upgraded.
    async fn reload_if_possible(&self) -> io::Result<bool> {
        if !is_running() || started().is_none_or(|(stamp, _)| stamp != self.stamp) {
            return Ok(false);
        }
        self.reload().await?;
        Ok(true)
    }

    async fn reload(&self) -> io::Result<()> {
        // leave it on, because a handshake can end long after the reload
        if let Err(error) = fs::write(PASS_CONNECTIONS_ON, "1") {
            tracing::debug!(%error, "the reload of Caddy may reset connections");
        }
        // reload from a service, because fleetd may not write to the socket of another user
        let line = [&self.path, "reload", "--config", NEXT_CONFIGURATION];
        let ended = Task::new("Reload the front", &line)
            .start()?
            .wait(TIMEOUT)
            .await?;
        if ended.status.success() {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "Caddy keeps its previous sites: {}",
            complaint(&ended.errors)
        )))
    }
}

async fn start(action: &str, [http, https]: [u16; 2]) -> io::Result<()> {
    if systemctl(&[action, FRONT.name]).await.is_ok() {
        return Ok(());
    }
    let log = command!(
        "journalctl",
        "--output=cat",
        "--lines=30",
        "--unit",
        FRONT.name
    )
    .run(TIMEOUT)
    .await?;
    Err(io::Error::other(
        if log.contains("address already in use") {
            format!(
                "another program has port {http} or {https}; \"ss -ltnp\" names it; stop it, as in \"systemctl disable --now caddy\" or nginx, or choose others with --http-port and --https-port"
            )
        } else {
            format!("Caddy does not start: {}", complaint(&log))
        },
    ))
}

/// Ends Caddy without waiting for its requests. It has no state to save.
pub(crate) async fn end_at_once() {
    if let Err(error) = systemctl(&["kill", "--signal=QUIT", FRONT.name]).await {
        tracing::debug!(%error, "cannot end the front");
    }
}

/// Stops Caddy and deletes the private keys, if this machine has a front. Logs a failure.
#[boxed::future]
pub async fn uninstall() {
    let deleted = delete_keys();
    if let Err(error) = own_services::uninstall(&[FRONT]).await.and(deleted) {
        tracing::error!(%error, "cannot remove the front");
    }
}

pub(crate) fn delete_keys() -> io::Result<()> {
    [SITES, CONFIGURATION, NEXT_CONFIGURATION]
        .into_iter()
        .try_for_each(os::file::remove)
}

pub(crate) fn saved_sites() -> Option<Sites> {
    StateFile::private(SITES).get()
}

/// Saves the sites for the next boot. If that fails, it deletes the earlier sites, which may lack
/// an access rule.
pub(crate) async fn save_sites(sites: &Sites) -> io::Result<()> {
    let sites = sites.clone();
    let written = os::task::spawn_blocking(move || StateFile::private(SITES).write(&sites));
    written.await?.inspect_err(|_| _ = os::file::remove(SITES))
}

/// The error among the lines of Caddy's log.
fn complaint(log: &str) -> String {
    let error = log
        .lines()
        .rev()
        .find_map(|line| line.strip_prefix("Error: "));
    error.or(log.lines().last()).unwrap_or_default().to_owned()
}

/// Returns the unit file of the front, if `serve` has started it since the boot.
pub fn definitions() -> Vec<Definition> {
    let program = started().and(Program::find().ok());
    Vec::from_iter(program.map(|program| definition(&program.path)))
}

/// Returns the unit file of the front. With `GOGC=400`, Go's garbage collector has a quarter of its
/// usual work, which offsets a part of the cost of the request log. A busy Caddy needs up to 30 MiB
/// more than with 200.
fn definition(caddy: &str) -> Definition {
    let guard = FRONT_GUARD.name;
    let text = format!(
        "# written by fleetd\n\
         [Unit]\nDescription=Front of the cluster\nBindsTo={guard}\nAfter=network.target {guard}\nBefore=fleet.service\n\
         ConditionPathExists={CONFIGURATION}\nStartLimitIntervalSec=0\n\
         [Service]\nType=notify\nExecStart={caddy} run --config -\nStandardInput=file:{CONFIGURATION}\n\
         StandardOutput=journal\nRestart=always\nRestartSec=2\nTimeoutStopSec=10\nLimitNOFILE=524288\n\
         DynamicUser=yes\nAmbientCapabilities=CAP_NET_BIND_SERVICE\nCapabilityBoundingSet=CAP_NET_BIND_SERVICE\n\
         RuntimeDirectory=fleet-front\nRuntimeDirectoryMode=0700\nEnvironment=HOME={HOME} GOGC=400\n"
    );
    Definition {
        service: FRONT,
        text,
    }
}
