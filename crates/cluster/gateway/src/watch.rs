//! Streams the changes of a login's keys, one line of JSON for each message of the store.
//!
//! The stream ends when the client reads too slowly, the store has no leader, or the password is no
//! longer valid. Clients then read their keys again, and begin a new watch.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use etcd_client::{WatchOptions, WatchStream};
use futures_util::stream;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::sleep;

use crate::error::Error;
use crate::logins::{CHECK_INTERVAL, Logins};
use crate::request::Watch;
use crate::session::Session;
use crate::{Login, Token, response};

/// The lines that the client has not read, each with its share of the login's limit.
type Lines = mpsc::UnboundedSender<(String, OwnedSemaphorePermit)>;

pub(crate) async fn start(
    session: Session,
    watch: Watch,
    logins: Arc<Logins>,
    token: Token,
) -> Result<Response, Error> {
    let Session { mut client, login } = session;
    let permit = login.admit_watch()?;
    let (key, end) = login.keyspace.range(&watch.key, &watch.range_end)?;
    let options = WatchOptions::new()
        .with_range(end)
        .with_start_revision(watch.start_revision.0);
    let messages = client.watch(key, Some(options)).await?;
    let (lines, mut unread) = mpsc::unbounded_channel();
    // A task reads the messages at once. On a member without a copy of the store, unread ones would
    // fill the connection that the machine's own watches use.
    tokio::spawn(async move {
        tokio::select! {
            _ = forward(messages, &login, &lines) => {}
            _ = check_client(&logins, &token, &lines) => {}
            () = lines.closed() => {}
        }
    });
    let body = stream::poll_fn(move |context| {
        // the watch counts for as long as its response is open
        let _permit = &permit;
        let line = unread.poll_recv(context);
        line.map(|line| line.map(|(line, _)| Ok::<_, Infallible>(line)))
    });
    Ok(response::with_body(Body::from_stream(body)))
}

async fn forward(mut messages: WatchStream, login: &Login, lines: &Lines) -> Option<()> {
    loop {
        let message = messages.message().await.ok()??;
        let events = response::events(&login.keyspace, &message);
        send(format!("{events}\n"), login, lines)?;
        // end the stream, because Patroni 3 ignores `canceled` and would wait for events forever
        if message.canceled() {
            return None;
        }
    }
}

/// Checks the token at intervals, and returns when the check fails. Sends an empty line each time,
/// so that the connection breaks if the client's machine is gone.
async fn check_client(logins: &Logins, token: &Token, lines: &Lines) -> Option<()> {
    loop {
        sleep(CHECK_INTERVAL).await;
        let login = logins.check(token).await.ok()??;
        send("\n".to_owned(), &login, lines)?;
    }
}

fn send(line: String, login: &Login, lines: &Lines) -> Option<()> {
    login.count_bytes(line.len());
    let held = login.hold_events(line.len())?;
    lines.send((line, held)).ok()
}
