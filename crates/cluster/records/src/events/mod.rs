//! Events: written with the changes that cause them, read by `fleetctl events`, and limited in
//! number.

mod batch;
mod list;
mod trimmer;
mod watch;

pub use batch::EventBatch;
pub use list::{EventList, EventRecord};
pub use trimmer::{EventTrimmer, MAX_EVENT_RECORDS};
pub use watch::EventWatch;
