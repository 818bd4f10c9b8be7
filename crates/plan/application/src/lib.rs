//! What a name stands for, and whether an application works.
//!
//! An *application* is a set, as its user sees it. Both questions are answered from the lists of the
//! API, so fleetctl and the web UI agree, and show only what their user may see.
//!
//! | file | question |
//! |---|---|
//! | `catalog` | Which units, sets and domains are there? |
//! | `names` | Does a name stand for a service, a set or a domain? |
//! | `facts` | What has the cluster said about an application? |
//! | `status` | What do its visitors, processes and volumes look like? |
//! | `causes` | What is wrong, in which order, and what mends it? |

mod catalog;
mod causes;
mod facts;
mod names;
mod status;
#[cfg(test)]
mod tests;

pub use catalog::{Catalog, Entry};
pub use causes::{Cause, Quote};
pub use facts::{Facts, Lists};
pub use names::{Meaning, Target, Unclear};
pub use status::{Data, Process, State, Status};
