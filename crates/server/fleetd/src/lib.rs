//! The daemon of a machine: `fleetd`.
//!
//! [`process`] starts it, handles signals and ends it. [`daemon`] runs its components: the
//! membership, the engine (leader election and scheduling), the agent and the API. Tests start
//! several daemons in one process.

pub mod args;
pub mod config;
pub mod daemon;
mod dns;
pub mod embedded_store;
mod external_etcd;
mod hardware;
mod kept_out;
pub mod lease;
pub mod lock;
pub mod log;
pub mod machine;
mod mesh;
mod metrics;
mod migration;
mod network_changes;
pub mod notify;
mod own_services;
pub mod paths;
pub mod process;
mod refusal;
pub mod registry_connection;
pub mod service_process;
pub mod signals;
pub mod sockets;
pub mod store_transfer;
