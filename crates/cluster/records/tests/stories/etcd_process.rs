//! Processes of etcd.

use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};

use records::{Options, Registry};
use tempfile::TempDir;

use crate::fixtures::soon;
use crate::proxy::Proxy;
use crate::server::{PREFIX, REQUEST_TIMEOUT};

const ETCD: &str = "etcd";
/// Runs a program until standard input is closed, so that even a killed test leaves no process
/// behind.
const RUN_UNTIL_STDIN_CLOSES: &str = r#""$0" "$@" & read -r end; kill -9 $!; wait $!"#;

/// An etcd process with its own data directory and ports.
pub(crate) struct Etcd {
    child: Child,
    dir: TempDir,
    port: u16,
    args: Vec<String>,
}

impl Etcd {
    /// Starts etcd with additional arguments and waits until it answers.
    pub(crate) async fn start(args: &[&str]) -> Option<Self> {
        let etcd = Self::spawn(args)?;
        etcd.wait_until_up().await;
        Some(etcd)
    }

    /// Waits until this server answers reads. A start may take longer than a call.
    pub(crate) async fn wait_until_up(&self) {
        let registry = self.registry().await;
        let answered = async { while registry.ping().await.is_err() {} };
        soon("etcd to come up", Box::pin(answered)).await;
    }

    /// Starts etcd without waiting. `None` if it is not installed.
    pub(crate) fn spawn(args: &[&str]) -> Option<Self> {
        if !testkit::host::has_programs(&[ETCD, "etcdctl"]) {
            return None;
        }
        let args: Vec<String> = args.iter().map(ToString::to_string).collect();
        let (dir, port) = (TempDir::new().unwrap(), free_port());
        Some(Etcd {
            child: run(&dir, port, &args),
            dir,
            port,
            args,
        })
    }

    /// Kills the process and waits for its end.
    pub(crate) fn kill(&mut self) {
        drop(self.child.stdin.take());
        self.child.wait().unwrap();
    }

    /// Starts etcd again with the same data and port.
    pub(crate) fn restart(&mut self) {
        self.child = run(&self.dir, self.port, &self.args);
    }

    /// Starts etcd again on the same port with an empty data directory.
    pub(crate) fn restart_empty(&mut self) {
        self.dir = TempDir::new().unwrap();
        self.restart();
    }

    /// Copies the data directory. etcd must not run.
    pub(crate) fn backup(&self) -> TempDir {
        let copy = TempDir::new().unwrap();
        let from = self.dir.path().join(".");
        let copied = Command::new("cp")
            .arg("-a")
            .arg(from)
            .arg(copy.path())
            .status();
        assert!(copied.unwrap().success());
        copy
    }

    /// Starts etcd again on the same port with the data of a copy.
    pub(crate) fn restore(&mut self, backup: TempDir) {
        self.dir = backup;
        self.restart();
    }

    /// Copies the data with `etcdctl snapshot`, and starts etcd again from the copy after `lose` has
    /// changed the records. The revisions and the raft log continue after those of the copy.
    pub(crate) async fn restore_snapshot(&mut self, lose: impl AsyncFnOnce()) {
        let dir = TempDir::new().unwrap();
        let (copy, data) = (dir.path().join("copy"), dir.path().join("data"));
        let snapshot = |arguments: &[&str]| {
            let mut etcdctl = Command::new("etcdctl");
            etcdctl
                .env("ETCDCTL_API", "3")
                .arg("snapshot")
                .args(arguments);
            assert!(etcdctl.output().unwrap().status.success());
        };
        snapshot(&["save", copy.to_str().unwrap(), "--endpoints", &self.url()]);
        lose().await;
        self.kill();
        snapshot(&[
            "restore",
            copy.to_str().unwrap(),
            "--data-dir",
            data.to_str().unwrap(),
        ]);
        self.dir = TempDir::new().unwrap();
        let moved = Command::new("cp")
            .arg("-a")
            .arg(data.join("."))
            .arg(self.dir.path())
            .status();
        assert!(moved.unwrap().success());
        self.restart();
    }

    pub(crate) fn url(&self) -> String {
        let scheme = if self.args.iter().any(|arg| arg == "--cert-file") {
            "https"
        } else {
            "http"
        };
        format!("{scheme}://127.0.0.1:{}", self.port)
    }

    pub(crate) fn options(&self) -> Options {
        Options {
            endpoints: vec![self.url()],
            request_timeout: REQUEST_TIMEOUT,
            ..Options::default()
        }
    }

    pub(crate) async fn registry(&self) -> Registry {
        Registry::connect(&self.options(), PREFIX).await.unwrap()
    }

    pub(crate) async fn registry_through(&self, proxy: &Proxy) -> Registry {
        let options = Options {
            endpoints: vec![proxy.url()],
            ..self.options()
        };
        Registry::connect(&options, PREFIX).await.unwrap()
    }

    pub(crate) async fn client(&self) -> etcd_client::Client {
        etcd_client::Client::connect([self.url()], None)
            .await
            .unwrap()
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.kill();
    }
}

fn run(dir: &TempDir, port: u16, args: &[String]) -> Child {
    let tls = args.iter().any(|arg| arg == "--cert-file");
    let client = format!("{}://127.0.0.1:{port}", if tls { "https" } else { "http" });
    let peer = format!("http://127.0.0.1:{}", free_port());
    Command::new("sh")
        .args(["-c", RUN_UNTIL_STDIN_CLOSES, ETCD])
        .args(["--data-dir", dir.path().to_str().unwrap()])
        .args([
            "--listen-client-urls",
            &client,
            "--advertise-client-urls",
            &client,
        ])
        .args([
            "--listen-peer-urls",
            &peer,
            "--initial-advertise-peer-urls",
            &peer,
        ])
        .args(["--initial-cluster", &format!("default={peer}")])
        // etcd derives the minimum lease from the election timeout
        .args(["--heartbeat-interval", "20", "--election-timeout", "200"])
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap()
}

/// Returns a free port. It is below the range of ephemeral ports, and no port is returned twice in
/// one process.
pub(crate) fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let first = 10_000 + (std::process::id() % 80) as u16 * 250;
    loop {
        let port = first + NEXT.fetch_add(1, Ordering::SeqCst) % 250;
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}
