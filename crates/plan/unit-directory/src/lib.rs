//! What a directory of unit files describes, and what applying it changes in a cluster.
//!
//! A *set* is the units that `fleetctl apply` creates from one directory. A *deployment* is one
//! numbered change of a set.
//!
//! | file | content |
//! |---|---|
//! | `source_file` | tells unit files, drop-ins, credentials and other files apart |
//! | `unit_directory` | the files as systemd reads them: unit files with their drop-ins |
//! | `variables` | replaces `{{name}}` in the files, and finds the values that systemd would alter |
//! | `enabling_links` | what links in `.wants/` mean |
//! | `quadlets` | turns Quadlets into the unit files of their services |
//! | `namespace` | adds the prefix of a namespace to the names in unit files |
//! | `error` | what can be wrong with a file |
//! | `desired`, `desired_unit` | the units that a directory describes, and their desired states |
//! | `activation` | units that are started by systemd |
//! | `instances` | the numbered instances of a template |
//! | `request_files` | the files in a request of the API |
//! | `plan`, `refusal` | the deployment that a directory becomes, or why it is refused |
//! | `credentials` | what the deployment does with credentials |
//! | `environment` | lists and changes the variables in credentials, and guards them against `apply` |
//! | `similar_name` | typing errors in the names of credentials and variables |
//! | `passwords` | clients that a new password may lock out |
//! | `data` | warnings about the data of units |
//! | `describe` | the deployment as the API returns it, with the reason for each change |
//! | `diff` | the differences between two deployments |
//! | `unused_files` | files without effect, and files that were meant to become units |
//! | `scale` | changes the number of instances without a deployment |
//! | `undo` | returns one service to an earlier version, without a deployment |
//! | `misspelt` | typing errors in the order of units, and in DNS names |
//! | `dependents` | units that need one which a deployment removes |
//! | `other_directory` | another application whose directory has the same name |
//! | `separated` | units that name one another and may run on different machines |
//! | `boundary` | what units share with those of other sets and namespaces |
//! | `unmanaged` | instances that systemd creates, and that an update does not restart |
//!
//! `model::deployment` compares the units with those of the cluster, and orders the changes.
//!
//! The crate has no clock, no randomness and no I/O: fleetctl reads the files.

mod activation;
mod boundary;
mod credentials;
mod data;
mod dependents;
mod describe;
mod desired;
mod desired_unit;
mod destroyed_set;
mod diff;
mod enabling_links;
mod environment;
mod error;
mod instances;
mod misspelt;
mod namespace;
mod other_directory;
mod passwords;
mod plan;
mod quadlets;
mod refusal;
mod request_files;
mod scale;
mod separated;
mod similar_name;
mod source_file;
mod undo;
mod unit_directory;
mod unmanaged;
mod unused_files;
mod variables;

pub use boundary::Boundary;
pub use credentials::{KnownCredentials, missing_credential, returning_credentials};
pub use dependents::lost_dependency;
pub use describe::describe;
pub use desired::{DesiredUnitError, desired_units};
pub use desired_unit::DesiredUnit;
pub use diff::{diff, hunks};
pub use enabling_links::resolve_enabling_links;
pub use environment::{Environment, VariableEdit, lost_from_credential};
pub use error::DirectoryError;
pub use instances::{instance, instance_number};
pub use namespace::{NamespaceError, Scope};
pub use plan::Plan;
pub use quadlets::{
    Found, PresentUnit, QuadletReport, Surroundings, is_quadlet_source, translate_quadlets,
};
pub use refusal::Refusal;
pub use scale::{ScaleError, Scaling, scale};
pub use similar_name::similar_name;
pub use source_file::{CREDENTIALS, FileKind, SourceFile, SourcePart, is_optional_credential};
pub use undo::{RequestedDeployment, ServiceHistory, Undo, UndoError, is_undone_with};
pub use unit_directory::UnitDirectory;
pub use variables::{
    AssignmentError, Placeholder, Substituted, Unset, Variables, environment_warnings,
    fill_from_stored, placeholders,
};
