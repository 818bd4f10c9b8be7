//! Client of fleetd's HTTP API.
//!
//! [`Client`] sends requests to an [`Endpoint`]: a unix socket, or TCP with or without TLS. With
//! several endpoints of one cluster, it uses another one when a server does not respond. It uses
//! API v2 and falls back to API v1 where a server of fleet 1.0 can do the same. [`UnitWatch`],
//! [`EventStream`] and [`JournalStream`] reconnect when the server restarts.
//!
//! | file | content |
//! |---|---|
//! | `endpoint`, `connector`, `tls`, `servers`, `http` | from a URL to an HTTP response |
//! | `client`, `response`, `error` | [`Client`] and what all requests share |
//! | `v1`, `put_units`, `v2`, `cluster`, `credentials`, `sets`, `operations`, `page` | requests |
//! | `events`, `exec`, `journal`, `watch`, `unit_watch`, `reconnect` | streams |
//! | `contents` | uploads and downloads of the files of units |
//! | `v1_status` | the status of units, assembled from API v1 |

mod client;
mod cluster;
mod connector;
mod contents;
mod credentials;
mod endpoint;
mod error;
mod events;
mod exec;
mod http;
mod inspect;
mod journal;
mod journal_entry;
mod json_lines;
mod machine_names;
mod operations;
mod orders;
mod page;
mod put_units;
mod quadlets;
mod reboot;
mod reconnect;
mod response;
mod rollouts;
mod servers;
mod sets;
mod strict;
mod tls;
mod unit_file;
mod unit_watch;
mod v1;
mod v1_status;
mod v2;
mod volumes;
mod watch;

pub use client::{Client, ClientOptions};
pub use connector::{Connector, Direct, Stream};
pub use contents::{ContentSource, TransferError, UploadProgress};
pub use endpoint::{Address, DEFAULT_ENDPOINT, Endpoint, EndpointError};
pub use error::ClientError;
pub use events::EventStream;
pub use exec::{CommandInput, FrameReader, RunningCommand};
pub use http::HttpError;
pub use journal::{JournalItem, JournalStream};
pub use journal_entry::JournalEntry;
pub use machine_names::MachineNames;
pub use orders::OrdersUnsupported;
pub use page::PAGE_HEADERS;
pub use put_units::{BATCH_SIZE, put_error};
pub use servers::HandshakeTimeout;
pub use strict::Strict;
pub use tls::{Credentials, TlsError, TlsOptions};
pub use unit_file::{from_options, is_global, unit_file, unit_options, version_file};
pub use unit_watch::UnitWatch;
pub use volumes::VolumeReplies;
pub use watch::Watch;

/// Number of requests to send concurrently where API v1 needs one per unit.
pub const CONCURRENT_REQUESTS: usize = 8;
