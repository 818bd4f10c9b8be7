//! The client of `fleetctl exec`: runs a command with the user and the environment of a unit.
//!
//! The bodies of one request and its response carry frames in both directions. At most
//! `INPUT_WINDOW` bytes of input are unread at a time; each `Frame::Read` allows more.

use std::io;
use std::sync::Arc;

use api_types::v2::exec::{
    Decoder, Frame, INPUT_WINDOW, MAX_FRAME_BYTES, MAX_SILENCE, PING_INTERVAL, Start, WindowSize,
};
use futures_util::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{self, Incoming};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{sleep, timeout};

use crate::client::percent_encode;
use crate::{Client, ClientError, Request};

/// A command on a machine. Dropping it ends the command.
pub struct RunningCommand {
    frames: FrameReader<Incoming>,
    input: CommandInput,
}

/// Reads the frames in the body of a request or a response.
pub struct FrameReader<B> {
    body: B,
    decoder: Decoder,
}

/// What a command receives.
#[derive(Clone)]
pub struct CommandInput {
    frames: mpsc::UnboundedSender<Frame>,
    /// How many bytes may be sent now.
    window: Arc<Semaphore>,
}

impl Client {
    /// Starts a command on the machine of a unit. A global unit needs a `machine_id`.
    ///
    /// # Errors
    /// If the request fails, or the machine cannot run the command.
    #[boxed::future]
    pub async fn exec(
        &self,
        unit: &str,
        machine_id: &str,
        start: Start,
    ) -> Result<RunningCommand, ClientError> {
        let route = self.post::<()>(&format!("/units/{}/exec", percent_encode(unit)));
        let request = route.query("machine", [machine_id]).slow();
        RunningCommand::start(request, Frame::Start(start)).await
    }

    /// Starts the build of an image on the first of these machines that has podman.
    ///
    /// # Errors
    /// If the request fails, or no machine can build.
    #[boxed::future]
    pub async fn build_image(&self, machine_ids: &[&str]) -> Result<RunningCommand, ClientError> {
        let namespace = self.namespace().get().map(ToString::to_string);
        let route = self.post::<()>("/quadlets/build").slow();
        let request = route
            .query("machine", machine_ids)
            .query("namespace", namespace);
        RunningCommand::start(request, Frame::Ping).await
    }
}

impl RunningCommand {
    async fn start(request: Request<()>, first: Frame) -> Result<RunningCommand, ClientError> {
        let (frames, queued) = mpsc::unbounded_channel();
        let window = Arc::new(Semaphore::new(INPUT_WINDOW));
        let input = CommandInput { frames, window };
        input.send(first);
        let body = stream::unfold(queued, |mut queued| async {
            let frame = tokio::select! {
                frame = queued.recv() => frame?,
                () = sleep(PING_INTERVAL) => Frame::Ping,
            };
            Some((Ok(body::Frame::data(frame.encode().into())), queued))
        });
        let body = StreamBody::new(body).boxed_unsync();
        Ok(RunningCommand {
            frames: FrameReader::new(request.open(Some(body)).await?),
            input,
        })
    }

    /// Returns the handle for its input.
    pub fn input(&self) -> CommandInput {
        self.input.clone()
    }

    /// Waits for the next frame. The last one is [`Frame::Exit`] or [`Frame::Failure`].
    ///
    /// # Errors
    /// If the connection is lost before the last frame.
    pub async fn next(&mut self) -> io::Result<Frame> {
        loop {
            match self.frames.next().await? {
                Frame::Read(bytes) => self.input.window.add_permits(bytes.min(INPUT_WINDOW)),
                frame => return Ok(frame),
            }
        }
    }
}

impl<B> FrameReader<B>
where
    B: body::Body<Data = body::Bytes> + Unpin,
    B::Error: std::error::Error + Send + Sync + 'static,
{
    /// Begins to read a body.
    pub fn new(body: B) -> Self {
        let decoder = Decoder::default();
        FrameReader { body, decoder }
    }

    /// Waits for the next frame.
    ///
    /// # Errors
    /// If the body ends or is silent for too long, or the frame is malformed.
    pub async fn next(&mut self) -> io::Result<Frame> {
        loop {
            if let Some(frame) = self.decoder.pop()? {
                return Ok(frame);
            }
            let part = timeout(MAX_SILENCE, self.body.frame()).await?;
            let part = part.ok_or(io::ErrorKind::UnexpectedEof)?;
            let bytes = part.map_err(io::Error::other)?.into_data();
            self.decoder.push(&bytes.unwrap_or_default());
        }
    }
}

impl CommandInput {
    /// Sends standard input. Waits while the command has not read the earlier input.
    pub async fn write(&self, bytes: &[u8]) {
        for part in bytes.chunks(MAX_FRAME_BYTES) {
            let length = u32::try_from(part.len()).unwrap_or(u32::MAX);
            // the semaphore is never closed
            if let Ok(permit) = self.window.acquire_many(length).await {
                permit.forget();
                self.send(Frame::Input(part.to_vec()));
            }
        }
    }

    /// Ends the standard input.
    pub fn close(&self) {
        self.send(Frame::Input(Vec::new()));
    }

    /// Changes the size of the command's terminal.
    pub fn resize(&self, size: WindowSize) {
        self.send(Frame::Resize(size));
    }

    fn send(&self, frame: Frame) {
        // the reader of the response reports a lost connection
        let _ = self.frames.send(frame);
    }
}
