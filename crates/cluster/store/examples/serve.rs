//! Serves a store from a directory: `serve DIR ADDRESS [PEER-ADDRESS [JOIN-ADDRESS]]`. Prints
//! `serving on ADDRESS` when it is ready.
//!
//! With a peer address it is a member of a cluster: the first one, or one that joins the cluster of
//! the member at the last address. Nothing is encrypted.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use store::{ClusterOptions, Options, Store};
use tokio::net::TcpListener;

#[path = "../tests/server/cluster/peers.rs"]
mod peers;

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let (Some(dir), Some(address)) = (arguments.next(), arguments.next()) else {
        return Err("usage: serve DIR ADDRESS [PEER-ADDRESS [JOIN-ADDRESS]]".into());
    };
    let peer_address = arguments.next();
    let listener = TcpListener::bind(&address).await?;
    let url = format!("http://{}", listener.local_addr()?);
    let options = Options {
        dir: PathBuf::from(dir),
        name: address,
        client_urls: vec![url],
        quota_bytes: store::DEFAULT_QUOTA_BYTES,
        cluster: peer_address.clone().map(|address| ClusterOptions {
            place: store::Place {
                address,
                ..Default::default()
            },
            join: arguments.collect(),
            connect: peers::connect(),
            max_voters: 3,
            others: Arc::new(Vec::new),
            patience: Duration::from_secs(2),
        }),
    };
    let store = Store::open(options).await?;
    if let Some(address) = peer_address {
        let peers = TcpListener::bind(address).await?;
        tokio::spawn(peers::serve_peers(peers, store.clone()));
    }
    println!("serving on {}", listener.local_addr()?);
    store.serve(listener, interrupted()).await?;
    Ok(store.close().await?)
}

async fn interrupted() {
    if tokio::signal::ctrl_c().await.is_err() {
        std::future::pending::<()>().await;
    }
}
