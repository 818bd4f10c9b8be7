//! The store as its clients see it: alone and as a cluster, and beside a real etcd.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

mod cluster;
mod durability;
mod etcdctl;
mod fuzz;
mod requests;

#[allow(clippy::all, missing_docs, dead_code, unreachable_pub)]
mod proto {
    pub mod mvccpb {
        tonic::include_proto!("mvccpb");
    }
    pub mod etcdserverpb {
        tonic::include_proto!("etcdserverpb");
    }
}
