//! The wire types, generated from `proto/`: etcd's v3 API, the store's own records, and the
//! protocol between members.

#![allow(clippy::all, dead_code, missing_docs, unreachable_pub)]

pub(crate) mod mvccpb {
    tonic::include_proto!("mvccpb");
}

pub(crate) mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");
}

pub(crate) mod storepb {
    tonic::include_proto!("storepb");
}

pub(crate) mod peerpb {
    tonic::include_proto!("peerpb");
}
