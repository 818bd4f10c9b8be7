//! Both ends of a session in fleetd: it carries bytes between a task on one machine and a task on another.
//!
//! A *task* is a short service that works on volumes as root. It connects to fleetd's socket, and
//! names the machine and the session in one line of JSON. fleetd answers with one line, and then
//! passes raw bytes in both directions.

use std::convert::Infallible;
use std::fs;
use std::io;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use axum::body::Body;
use futures_util::{Stream, StreamExt, stream};
use model::MachineId;
use model::volume::VolumeName;
use tokio::io::{AsyncBufReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::io::ReaderStream;
use tokio_util::task::AbortOnDropHandle;
use volume_plan::Pass;

use crate::Volumes;
use crate::protocol::{Session, socket_path};
use crate::task::Task;

const CHUNK_BYTES: usize = 128 << 10;

/// How long a session waits for this machine's ledger to catch up with a record that the other
/// machine has already read.
const LEDGER_TIMEOUT: Duration = Duration::from_secs(5);

impl Volumes {
    /// Carries the sessions of this machine's tasks to other machines.
    pub(crate) async fn forward_sessions(&self) -> io::Result<Infallible> {
        // remove the socket of an earlier process
        let _ = fs::remove_file(socket_path());
        let (listener, mut sessions) = (UnixListener::bind(socket_path())?, JoinSet::new());
        loop {
            let (stream, _) = listener.accept().await?;
            while sessions.try_join_next().is_some() {}
            let volumes = self.clone();
            sessions.spawn(async move {
                if let Err(error) = volumes.forward(stream).await {
                    tracing::debug!(%error, "a session about a volume has ended");
                }
            });
        }
    }

    /// Whether this machine may send a generation of a volume. Its own notes (the ledger) must say
    /// that it holds that generation.
    ///
    /// A *live* pass copies while the units run. If this machine has claimed other data, as in a
    /// restore, that pass may continue until the record changes. The *final* pass must be complete,
    /// so it needs a volume that the machine has stopped using (`released`), and no claim.
    fn may_send(&self, name: &VolumeName, generation: u64, pass: Pass) -> bool {
        let custody = self.ledger.get(name).custody;
        let holds_generation = custody
            .held
            .is_some_and(|held| held.generation == generation);
        if !holds_generation {
            return false;
        }
        let is_still_recorded = || {
            self.record(name)
                .is_some_and(|record| record.generation == generation)
        };
        match pass {
            Pass::Live => custody.claim.is_none() || is_still_recorded(),
            Pass::Final => custody.claim.is_none() && custody.released,
        }
    }

    async fn forward(&self, stream: UnixStream) -> Result<()> {
        let (from_task, mut to_task) = stream.into_split();
        let (mut from_task, mut line) = (BufReader::new(from_task), String::new());
        from_task.read_line(&mut line).await?;
        let (machine, session): (MachineId, Session) = serde_json::from_str(&line)?;
        let request = session.request()?;
        let body = Body::from_stream(ReaderStream::with_capacity(from_task, CHUNK_BYTES));
        let response = match &self.cluster {
            Some(cluster) => cluster.download(&machine, request, body).await,
            None => Err(io::Error::other(
                "the cluster has no certificates; see \"fleetctl cluster init\"",
            )),
        };
        let answer = response.as_ref().map(drop).map_err(ToString::to_string);
        to_task
            .write_all((serde_json::to_string(&answer)? + "\n").as_bytes())
            .await?;
        pass_on(Body::from_stream(response?.into_stream()), to_task).await
    }

    /// Serves a session of another machine. Returns what flows back.
    ///
    /// # Errors
    /// The machine does not hold what the session asks for, or lacks a program.
    #[boxed::future]
    pub async fn serve_session(
        &self,
        session: Session,
        to: MachineId,
        input: Body,
    ) -> Result<Body> {
        match session {
            Session::Replica(name, generation) => {
                let task = Task::SendReplica(self.ledger.volume(&name), generation);
                serve_with(&task, input).await
            }
            Session::Digest(name, generation, number) => {
                serve_with(&Task::SendDigest(name, generation, number), input).await
            }
            Session::Backups => serve_with(&Task::KeepBackups, input).await,
            Session::SyncBackups => serve_with(&Task::SyncBackups, input).await,
            Session::FindBackup(unit) => {
                Ok(serde_json::to_vec(&self.why_latest_is_missing(&unit).await?)?.into())
            }
            Session::Writers(name) => {
                Ok(serde_json::to_vec(&self.find_other_writers(&name).await?)?.into())
            }
            Session::Read {
                volume: name,
                generation,
                pass,
                reading,
                takes_holes,
            } => {
                let volume = self.ledger.volume(&name);
                let volumes = self.clone();
                let may_send = move || volumes.may_send(&name, generation, pass);
                let mut changes = self.changes();
                let is_permitted = timeout(LEDGER_TIMEOUT, changes.until(&may_send))
                    .await
                    .is_ok();
                let held = self.ledger.get(&volume.name).custody.state();
                let held = held
                    .filter(|_| is_permitted)
                    .ok_or_else(|| anyhow!("it cannot send {} now", volume.name))?;
                let task = Task::Send {
                    volume,
                    held,
                    pass,
                    reading,
                    to,
                    takes_holes,
                };
                let chunks = task.exchange(input).await?;
                // the session ends as soon as this machine may no longer send
                let revoked = async move { changes.until(|| !may_send()).await };
                Ok(Body::from_stream(chunks.take_until(revoked)))
            }
        }
    }
}

/// Lets a task serve a session until the task ends.
async fn serve_with(task: &Task, input: Body) -> Result<Body> {
    Ok(Body::from_stream(task.exchange(input).await?))
}

impl Task {
    /// Starts a task that serves a session. Passes `input` to it, and returns its output.
    pub(crate) async fn exchange(
        &self,
        input: Body,
    ) -> Result<impl Stream<Item = io::Result<Vec<u8>>> + use<>> {
        let mut running = self.serve().await?;
        let to_task = running.input.take().context("no pipe")?;
        let feeding = AbortOnDropHandle::new(os::task::spawn(pass_on(input, to_task)));
        let chunks = stream::try_unfold((running, feeding), |(mut running, feeding)| async move {
            let chunk = running.output.fill_buf().await?.to_vec();
            running.output.consume(chunk.len());
            io::Result::Ok((!chunk.is_empty()).then_some((chunk, (running, feeding))))
        });
        Ok(chunks)
    }
}

async fn pass_on(from: Body, mut to: impl AsyncWrite + Unpin) -> Result<()> {
    let mut chunks = pin!(from.into_data_stream());
    while let Some(chunk) = chunks.next().await {
        to.write_all(&chunk?).await?;
    }
    Ok(())
}
