//! What a command needs to run as a unit runs.

pub(crate) use crate::health::check_service::{context, with_names_of};
pub(crate) use crate::health::command::read_drop_ins;
