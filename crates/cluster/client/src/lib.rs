//! Client of fleetd's HTTP API.
//!
//! [`Client`] sends requests to an [`Endpoint`]: a unix socket, or TCP with or without TLS. With
//! several endpoints of one cluster, it uses another one when a server does not respond. It uses
//! API v2 and falls back to API v1 where a server of fleet 1.0 can do the same. A [`Watch`]
//! reconnects when the server restarts.
//!
//! | file | content |
//! |---|---|
//! | `endpoint`, `connector`, `tls`, `servers`, `http` | from a URL to an HTTP response |
//! | `client`, `request`, `error` | [`Client`] and what all requests share |
//! | `routes` | a method for each route |
//! | `watch`, `events`, `journal`, `unit_watch`, `exec` | streams |
//! | `applications` | the answers from which the crate `application` resolves names and judges an application |
//! | `contents` | uploads and downloads of the files of units |
//! | `fleet_1_0` | substitutes from API v1 |

mod applications;
mod client;
mod connector;
mod contents;
mod endpoint;
mod error;
mod events;
mod exec;
mod fleet_1_0;
mod http;
mod journal;
mod journal_entry;
mod json_lines;
mod machine_names;
mod namespace;
mod old_servers;
mod request;
mod routes;
mod servers;
mod strict;
mod tls;
mod unit_file;
mod unit_watch;
mod watch;

pub use applications::Depth;
pub use client::{Client, ClientOptions};
pub use connector::{Connector, Direct, Stream};
pub use contents::{ContentSource, TransferError, UploadProgress};
pub use endpoint::{Address, DEFAULT_ENDPOINT, Endpoint, EndpointError};
pub use error::{ClientError, HttpError, Wording};
pub use exec::{CommandInput, FrameReader, RunningCommand};
pub use journal::JournalItem;
pub use journal_entry::JournalEntry;
pub use machine_names::MachineNames;
pub use namespace::NamespaceChoice;
pub use request::Request;
pub use routes::{BATCH_SIZE, PAGE_HEADERS};
pub use servers::HandshakeTimeout;
pub use strict::Strict;
pub use tls::{Credentials, TlsError, TlsOptions};
pub use unit_file::{from_options, is_global, unit_file, unit_options, version_file};
pub use unit_watch::UnitWatch;
pub use watch::Watch;

/// Number of requests to send concurrently where API v1 needs one per unit.
pub const CONCURRENT_REQUESTS: usize = 8;
