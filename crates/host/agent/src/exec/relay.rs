//! Passes a client's frames to the streams of a command, and its output back.

use std::os::fd::OwnedFd;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};

use api_types::v2::exec::{Frame, INPUT_WINDOW, MAX_FRAME_BYTES, PING_INTERVAL};
use futures_util::future::{FutureExt as _, OptionFuture};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::unix::pipe;
use tokio::sync::mpsc::{self, Receiver, Sender, UnboundedReceiver, UnboundedSender};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::streams::{Streams, resize};

/// Completes when the command must be killed.
pub(super) type Killed = oneshot::Receiver<()>;

/// Runs a command until it has ended and its client has left. `run` returns the last frame.
///
/// The input has flow control: `unread` counts the bytes that were received but not yet written to
/// the command, and each `Frame::Read` lets the client send that many more.
pub(super) async fn relay<F: Future<Output = Frame>>(
    streams: Streams,
    from_client: Receiver<Frame>,
    to_client: Sender<Frame>,
    run: impl FnOnce(Killed) -> F,
) {
    let (kill, killed) = oneshot::channel();
    let (queue, queued) = mpsc::unbounded_channel();
    let unread = AtomicUsize::new(0);
    let command = run(killed).shared();
    // keep the input open after the loss of the client: a killed command must not take its input
    // for complete
    let mut input = pin!(write_input(streams.input, queued, &unread, &to_client));
    let output = async {
        let errors = streams
            .errors
            .map(|stream| send_output(stream, Frame::ErrorOutput, &to_client));
        let output = send_output(streams.output, Frame::Output, &to_client);
        let (last, (), _) = tokio::join!(command.clone(), output, OptionFuture::from(errors));
        let _ = to_client.send(last).await;
        // keep the connection open: closing it with unread input would discard the output that is
        // on its way
        std::future::pending().await
    };
    let mut output = Box::pin(output);
    tokio::select! {
        () = receive(from_client, &queue, &unread, streams.terminal) => {}
        () = ping(&to_client) => {}
        () = &mut input => {}
        () = &mut output => {}
    }
    // the client has left or broken the protocol: dropping `kill` ends the command
    drop((kill, output));
    command.await;
}

/// Queues the client's input, and resizes the terminal. An empty frame ends the input. Returns when
/// the client leaves, sends input after the end, or has sent more than [`INPUT_WINDOW`] bytes that
/// are still unread.
async fn receive(
    mut frames: Receiver<Frame>,
    queue: &UnboundedSender<Vec<u8>>,
    unread: &AtomicUsize,
    terminal: Option<OwnedFd>,
) {
    let mut has_ended = false;
    while let Some(frame) = frames.recv().await {
        match (frame, &terminal) {
            (Frame::Input(bytes), _) => {
                let length = bytes.len();
                if has_ended || unread.fetch_add(length, Ordering::Relaxed) + length > INPUT_WINDOW
                {
                    return;
                }
                has_ended = length == 0;
                // cannot fail: the receiver outlives this function
                let _ = queue.send(bytes);
            }
            (Frame::Resize(size), Some(terminal)) => resize(terminal, size),
            _ => {}
        }
    }
}

/// Writes the queued input to the command, and acknowledges each part to the client. Closes the
/// pipe at the end of the input. Never returns.
async fn write_input(
    mut pipe: pipe::Sender,
    mut queued: UnboundedReceiver<Vec<u8>>,
    unread: &AtomicUsize,
    to_client: &Sender<Frame>,
) {
    while let Some(bytes) = queued.recv().await
        && !bytes.is_empty()
        && pipe.write_all(&bytes).await.is_ok()
    {
        unread.fetch_sub(bytes.len(), Ordering::Relaxed);
        let _ = to_client.send(Frame::Read(bytes.len())).await;
    }
    drop(pipe);
    std::future::pending().await
}

/// Sends what arrives on a pipe, until it ends. An error counts as the end, because that is how a
/// terminal ends.
async fn send_output(mut pipe: pipe::Receiver, frame: fn(Vec<u8>) -> Frame, to: &Sender<Frame>) {
    let mut buffer = vec![0; MAX_FRAME_BYTES];
    while let Ok(length @ 1..) = pipe.read(&mut buffer).await {
        let _ = to.send(frame(buffer[..length].to_vec())).await;
    }
}

/// Pings the client regularly, until the response is closed.
async fn ping(to_client: &Sender<Frame>) {
    let pings = async {
        while to_client.send(Frame::Ping).await.is_ok() {
            sleep(PING_INTERVAL).await;
        }
    };
    tokio::select! {
        () = pings => {}
        () = to_client.closed() => {}
    }
}
