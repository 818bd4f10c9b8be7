//! The contents of the files of units (`Files=`): each machine's store, and the copies on other
//! machines.
//!
//! A unit file names a manifest by its SHA-256, and the manifest names contents by theirs. The bytes
//! stay out of the records. The records say only which machine has a copy of which manifest, and
//! every machine decides from them what it fetches and deletes. No machine gives orders to another.
//!
//! 1. A client uploads a manifest and the contents that the cluster lacks to one machine.
//! 2. That machine publishes its copy as reserved. Other machines fetch it and publish theirs.
//! 3. When there are enough copies, the API accepts a unit file that names the manifest.
//! 4. When no unit file names the manifest any more, each machine deletes its copy.
//!
//! | file | content |
//! |---|---|
//! | `plan` | what a machine publishes, fetches and deletes, and which machines it asks; pure |
//! | `store` | the contents on this machine's disk |
//! | `contents` | [`Contents`], which the API and the agent use |
//! | `upload` | the steps of an upload, and the check before a unit file is accepted |
//! | `fetch` | gets contents from other machines |
//! | `reconciler` | carries out the plans, and looks for damage |

mod contents;
mod error;
mod fetch;
pub mod plan;
mod reconciler;
mod store;
mod upload;

pub use contents::{Contents, Options};
pub use error::Error;
pub use store::{ContentStore, Holding, PartReader, Usage};
