//! Lets a machine build an image.
//!
//! The input of the build is one line with a [`Message`], and then an archive of the project. It stays
//! open, and the build ends with it. The output is the engine's, and then [`END`] and an [`Outcome`].

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::{Context as _, Result, anyhow, bail};
use api_types::v2::MachineSummary;
use api_types::v2::exec::{Frame, MAX_FRAME_BYTES};
use client::{Client, CommandInput, RunningCommand};
use model::content::Digest;
use serde::{Deserialize, Serialize};
use terminal::output;
use tokio::sync::mpsc;

use super::{Context, Request};

pub(super) const END: char = '\0';

/// How many machines the server may choose from.
const MAX_CANDIDATES: usize = 20;

#[derive(Serialize, Deserialize)]
pub(super) struct Message {
    pub(super) request: Request,
    /// The text of the ignore file.
    pub(super) ignored: String,
}

/// The image that a machine has built, and has given to the cluster.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) id: Digest,
    pub(crate) files: Digest,
    pub(crate) platform: String,
}

/// Builds on one of the `machines` that has podman. An image gets the same machine each time, because
/// that has its layers.
pub(crate) async fn build(
    client: &Client,
    mut machines: Vec<&MachineSummary>,
    request: Request,
    (context, paths): (Context, Vec<PathBuf>),
) -> Result<Outcome> {
    machines.retain(|machine| machine.live && !machine.witness);
    machines.sort_by_cached_key(|machine| {
        let lot = Digest::of(format!("{} {}", request.image, machine.machine_id).as_bytes());
        (machine.cordon.is_some(), lot)
    });
    let ids = machines
        .iter()
        .take(MAX_CANDIDATES)
        .map(|it| it.machine_id.as_str());
    let mut command = client.build_image(&Vec::from_iter(ids)).await?;
    let input = command.input();
    tokio::select! {
        outcome = receive(&mut command) => outcome,
        Err(error) = send(&input, request, context, paths) => Err(error),
    }
}

/// Passes bytes from a thread to the runtime.
struct Pipe(mpsc::Sender<Vec<u8>>);

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .blocking_send(bytes.to_vec())
            .map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

async fn send(
    input: &CommandInput,
    request: Request,
    context: Context,
    paths: Vec<PathBuf>,
) -> Result<()> {
    let (pipe, mut parts) = mpsc::channel(4);
    let writing = os::task::spawn_blocking(move || {
        let mut pipe = io::BufWriter::with_capacity(MAX_FRAME_BYTES, Pipe(pipe));
        let message = Message {
            request,
            ignored: context.text,
        };
        writeln!(pipe, "{}", serde_json::to_string(&message)?)?;
        let mut archive = tar::Builder::new(pipe);
        archive.follow_symlinks(false);
        for path in paths {
            let added = archive.append_path_with_name(context.project.join(&path), &path);
            added.with_context(|| format!("cannot read {}", path.display()))?;
        }
        anyhow::Ok(archive.into_inner()?.flush()?)
    });
    while let Some(part) = parts.recv().await {
        input.write(&part).await;
    }
    writing.await?
}

async fn receive(command: &mut RunningCommand) -> Result<Outcome> {
    let mut unprinted = Vec::new();
    loop {
        let lost = |_| anyhow!("the connection was lost, which ends the build");
        match command.next().await.map_err(lost)? {
            Frame::Output(bytes) => unprinted.extend(bytes),
            Frame::Failure(message) => bail!(message),
            Frame::Exit(_) => {
                let last = String::from_utf8_lossy(&unprinted);
                return serde_json::from_str(last.trim_start_matches(END))
                    .context("the machine has named no image");
            }
            _ => {}
        }
        if let Some(end) = unprinted.iter().rposition(|byte| *byte == b'\n') {
            output::eprint(&String::from_utf8_lossy(unprinted.drain(..=end).as_slice()));
        }
    }
}
