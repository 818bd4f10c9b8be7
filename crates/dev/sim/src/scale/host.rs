//! The threads and processes of a measured cluster, and their processor time.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context as _, Result};
use store::{Service, Store};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tonic::transport::Endpoint;
use tower::{BoxError, ServiceExt as _};

use super::StoreKind;

/// A thread with a runtime, which ends when this is dropped.
pub(super) struct Worker {
    pub(super) runtime: Handle,
    /// The directory of the thread in `/proc`.
    task: PathBuf,
    /// None for the thread of the simulation.
    thread: Option<(JoinHandle<()>, CancellationToken)>,
}

impl Worker {
    /// Starts a thread. Simulated time needs a single runtime, so everything shares the present one then.
    pub(super) async fn start(kind: StoreKind) -> Result<Worker> {
        let this_task = || fs::canonicalize("/proc/thread-self");
        if kind == StoreKind::Simulated {
            return Ok(Worker {
                runtime: Handle::current(),
                task: this_task()?,
                thread: None,
            });
        }
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (handle, stop) = (runtime.handle().clone(), CancellationToken::new());
        let (stopped, (started, task)) = (stop.clone().cancelled_owned(), oneshot::channel());
        let thread = std::thread::spawn(move || {
            drop(started.send(this_task()));
            runtime.block_on(stopped);
        });
        Ok(Worker {
            runtime: handle,
            task: task.await??,
            thread: Some((thread, stop)),
        })
    }

    pub(super) fn processor_time(&self) -> Result<Duration> {
        processor_time(&self.task)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if let Some((thread, stop)) = self.thread.take() {
            stop.cancel();
            // a panic has been printed
            drop(thread.join());
        }
    }
}

/// The server with the records.
pub(super) enum Server {
    /// Answers on the thread of the caller.
    Simulated(Store),
    Embedded(Store, Worker),
    Etcd(Box<Etcd>),
}

impl Server {
    /// Starts an empty server. etcd keeps its data in `directory`.
    pub(super) async fn start(kind: StoreKind, directory: &Path) -> Result<Server> {
        Ok(match kind {
            StoreKind::Simulated => Server::Simulated(Store::in_memory().await?),
            StoreKind::Embedded => {
                let worker = Worker::start(kind).await?;
                let store = worker.runtime.spawn(Store::in_memory()).await??;
                Server::Embedded(store, worker)
            }
            StoreKind::Etcd => Server::Etcd(Box::new(Etcd::start(directory)?)),
        })
    }

    /// Prepares a connection whose client runs on `client`.
    pub(super) fn connect(&self, client: &Worker) -> Service {
        let channel = match self {
            Server::Simulated(store) => return store.service(),
            Server::Embedded(store, worker) => {
                let _entered = worker.runtime.enter();
                store.channel()
            }
            Server::Etcd(etcd) => {
                let _entered = client.runtime.enter();
                etcd.endpoint.connect_lazy()
            }
        };
        Service::new(channel.map_err(BoxError::from))
    }

    /// None if the server has no thread of its own.
    pub(super) fn processor_time(&self) -> Result<Option<Duration>> {
        match self {
            Server::Simulated(_) => Ok(None),
            Server::Embedded(_, worker) => worker.processor_time().map(Some),
            Server::Etcd(etcd) => {
                let tasks = fs::read_dir(format!("/proc/{}/task", etcd.process.id()))?;
                let times = tasks.map(|task| processor_time(&task?.path()));
                times.sum::<Result<Duration>>().map(Some)
            }
        }
    }
}

/// One etcd on the loopback interface, which is killed when this is dropped.
pub(super) struct Etcd {
    process: Child,
    endpoint: Endpoint,
}

impl Etcd {
    fn start(directory: &Path) -> Result<Etcd> {
        let bind = || TcpListener::bind("127.0.0.1:0");
        let url = |port: TcpListener| port.local_addr().map(|it| format!("http://{it}"));
        let (client, peer) = (bind()?, bind()?);
        let (client, peer) = (url(client)?, url(peer)?);
        let endpoint = Endpoint::from_shared(client.clone())?;
        let process = Command::new("etcd")
            .arg("--data-dir")
            .arg(directory.join("etcd"))
            .args(["--listen-client-urls", &client])
            .args(["--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer])
            .args(["--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", &format!("default={peer}")])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .context("starting etcd (Debian's package etcd-server)")?;
        Ok(Etcd { process, endpoint })
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        // it may have ended already
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Reads for how long a thread has run, which the clocks of a simulation cannot tell.
fn processor_time(task: &Path) -> Result<Duration> {
    // the kernel updates the figure of a running thread when that yields
    std::thread::yield_now();
    let statistics = fs::read_to_string(task.join("schedstat"))?;
    let nanoseconds = statistics.split(' ').next().unwrap_or_default();
    Ok(Duration::from_nanos(nanoseconds.parse()?))
}
