//! What the front serves, and which certificate is ordered next. The crate `front` acts on it.
//!
//! | file | content |
//! |---|---|
//! | `records` | what the vault has |
//! | `instance` | where a unit serves a domain |
//! | `sites` | the host names and the machines |
//! | `table` | what the leader tells the other machines |
//! | `routes` | which instances get requests, and how long the front listens |
//! | `caddy` | Caddy's configuration |
//! | `directives` | what becomes of an administrator's directives |
//! | `connections` | which connections to former instances are closed |
//! | `orders` | when a certificate is due, within the limits of Let's Encrypt |
//! | `request_log` | the lines from which the requests are counted |
//! | `traffic` | the counts of each domain |
//! | `server_errors` | whether a domain fails its visitors |
//! | `visit` | the front's own request for a domain, with its redirects |
//! | `status` | what operators see |

pub mod caddy;
mod certificate;
pub mod connections;
pub mod directives;
mod instance;
mod orders;
mod records;
pub mod request_log;
pub mod routes;
pub mod server_errors;
mod sites;
mod status;
pub mod table;
pub mod traffic;
pub mod visit;

pub use certificate::Certificate;
pub use orders::{Advice, Cause, Failure, Orders, Task};
pub use records::{Account, Key, KeyReplacement, OwnSite, PREFIX, Records, Report, SiteOptions};
pub use sites::{Front, Site, Sites};
