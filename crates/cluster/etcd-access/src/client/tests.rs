//! Which errors make the client try the next server.

#![allow(clippy::unwrap_used)]

use tonic::Status;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, service_fn};

use super::*;

/// The answer of a learner of etcd 3.6.
fn learner() -> Status {
    Status::failed_precondition("etcdserver: rpc not supported for learner")
}

fn refusing(status: Status) -> Channel {
    let refuse = move |_| std::future::ready(Ok::<_, BoxError>(status.clone().into_http()));
    Channel::Custom(BoxCloneSyncService::new(service_fn(refuse)))
}

/// Reads a key, and begins at the first server.
async fn read(channels: Vec<Channel>, limit: Duration) -> Result<GetResponse, Error> {
    let etcd = Etcd::from_channels(channels, limit).await?;
    etcd.turn.store(0, Ordering::Relaxed);
    etcd.get("reading", "key".to_owned()).await
}

#[tokio::test]
async fn only_an_error_of_the_request_itself_ends_the_call_at_one_server() {
    let store = store::Store::in_memory().await.unwrap();
    for (status, tries_next) in [
        (learner(), true),
        (Status::data_loss("etcdserver: corrupt cluster"), true),
        (Status::failed_precondition("of a later version"), true),
        (Status::unimplemented(""), true),
        (
            Status::permission_denied("etcdserver: permission denied"),
            false,
        ),
        (
            Status::invalid_argument("etcdserver: key is not provided"),
            false,
        ),
        (
            Status::unknown("etcdserver: requested lease not found"),
            false,
        ),
    ] {
        let servers = vec![refusing(status.clone()), Channel::Custom(store.service())];
        let result = read(servers, Duration::from_secs(60)).await;
        assert_eq!(result.is_ok(), tries_next, "{status}");
    }
}

#[tokio::test]
async fn an_error_of_all_servers_is_final_unless_it_passes() {
    let all = |status: Status| vec![refusing(status.clone()), refusing(status)];
    let corrupt = read(
        all(Status::data_loss("corrupt")),
        Duration::from_secs(86_400),
    )
    .await;
    assert_eq!(corrupt.unwrap_err().describe(), "reading: corrupt");
    let learning = read(all(learner()), Duration::from_millis(50)).await;
    assert!(learning.unwrap_err().is_unreachable());
}
