//! Tests of the registry on a real etcd and on the embedded store.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, missing_docs)]

/// Runs each test on both kinds of server.
macro_rules! on_both {
    ($($test:ident),+ $(,)?) => {
        mod on_etcd {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $test() {
                if let Some(server) = $crate::server::Server::etcd().await {
                    super::$test(server).await;
                }
            })+
        }
        mod on_store {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $test() {
                super::$test($crate::server::Server::store().await).await;
            })+
        }
    };
}

mod claims;
mod commit;
mod compaction;
mod connect;
mod deployments;
mod etcd_cluster;
mod etcd_process;
mod events;
mod fixtures;
mod identity;
mod leadership;
mod lost_answers;
mod malformed_records;
mod membership;
mod mirror;
mod proxy;
mod rollouts;
mod server;
mod units;
