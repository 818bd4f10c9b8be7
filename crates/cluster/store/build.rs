//! Generates the etcd v3 API, the store's own records and the members' protocol from `proto/`.

fn main() -> std::io::Result<()> {
    // otherwise a changed test would compile the crate again, and all that depend on it
    println!("cargo::rerun-if-changed=proto");
    tonic_prost_build::configure()
        // keys and values are shared between the state, its history and the answers
        .bytes(".")
        .compile_protos(&["proto/store.proto", "proto/peer.proto"], &["proto"])
}
