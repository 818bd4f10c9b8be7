//! Records the runs of this machine's jobs and the stamps of its timers, and continues from those
//! of other machines. [`model::run`] describes the records.
//!
//! A run is written before the unit state that shows its end, and another machine starts a unit only
//! after that state. It therefore knows whether the job has finished, and when the timer has elapsed.

mod observer;
mod resume;
mod stamps;
mod writer;

pub(crate) use observer::RunObserver;
pub(crate) use resume::resume;
pub(crate) use stamps::remove_stamp;
pub(crate) use writer::RunWriter;
