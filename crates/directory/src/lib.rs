//! What a directory of unit files describes, and what applying it changes in a cluster.
//!
//! | file | content |
//! |---|---|
//! | `source_file` | tells unit files, drop-ins, credentials and other files apart |
//! | `unit_directory` | the files as systemd reads them: unit files with their drop-ins |
//! | `variables` | replaces `{{name}}` in the files |
//! | `enabling_links` | what links in `.wants/` mean |
//! | `error` | what can be wrong with a file |
//! | `desired` | the units that a directory describes, and their desired states |
//! | `activation` | units that are started by systemd |
//! | `instances` | the numbered instances of a template |
//! | `plan` | what changes in the cluster |
//! | `separated` | units that name one another and may run on different machines |
//! | `unmanaged` | instances that systemd creates, and that an update does not restart |
//!
//! The crate has no clock, no randomness and no I/O: fleetctl reads the files.

mod activation;
mod desired;
mod enabling_links;
mod error;
mod instances;
mod plan;
mod separated;
mod source_file;
mod unit_directory;
mod unmanaged;
mod variables;

pub use desired::{DesiredUnit, DesiredUnitError, desired_units};
pub use enabling_links::resolve_enabling_links;
pub use error::DirectoryError;
pub use instances::{instance, instance_number};
pub use plan::{Change, Plan, PlanError, PlanOptions, PlannedUnit, PutChange, plan};
pub use separated::separated_units;
pub use source_file::{CREDENTIALS, FileKind, SourceFile};
pub use unit_directory::UnitDirectory;
pub use unmanaged::outdated_instances;
pub use variables::{AssignmentError, Placeholder, Variables, placeholders};
