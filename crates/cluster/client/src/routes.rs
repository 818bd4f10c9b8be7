//! A method of [`Client`](crate::Client) for each route. Most return a [`Request`](crate::Request).

mod alarms;
mod cluster;
mod credentials;
mod front;
mod machines;
mod operations;
mod page;
mod put_units;
mod sets;
mod strict;
mod units;
mod v1;

pub use page::PAGE_HEADERS;
pub use put_units::BATCH_SIZE;
