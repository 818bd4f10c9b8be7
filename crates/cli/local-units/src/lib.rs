//! Reads unit files on this computer, checks them, and prepares them for a cluster.
//!
//! To *pin* is to write the exact version of an image, of files or of a credential into the unit
//! file. A change to any of them then makes a new version of the unit.
//!
//! This crate does the reading and asks the cluster. [`unit_directory`] decides what the files mean.
//!
//! | step | module |
//! |---|---|
//! | read a directory, and replace `{{NAME}}` | [`source_files`], [`variables`] |
//! | turn Quadlets into units, and pin their images | [`quadlets`] |
//! | pin and send the files that `Files=` names | [`files`] |
//! | pin the versions of credentials | [`credentials`] |
//! | find mistakes | [`check`] |

pub mod check;
pub mod credentials;
pub mod files;
pub mod local_file;
mod problem;
pub mod quadlets;
pub mod source_files;
pub mod variables;
