//! systemd unit names and unit files.
//!
//! | file | content |
//! |---|---|
//! | `syntax` | what systemd reads in a text |
//! | `parse` | turns the files that people write into options |
//! | `canonical` | the printed form, in records, hashes and the API: that of fleet 1.0 |
//! | `words` | quotes texts for command lines and other options |
//!
//! The crate has no I/O.

mod canonical;
mod drop_ins;
mod encoding;
mod file;
mod hash;
mod name;
mod parse;
mod parse_error;
pub mod quote;
mod serde_text;
mod specifiers;
mod syntax;
mod unit_type;
mod words;

pub use drop_ins::drop_in_targets;
pub use encoding::{decode, decode_lossy};
pub use file::UnitFile;
pub use hash::{Hash, HashError};
pub use name::{NameError, UnitName};
pub use parse::{SourceOption, parse_source};
pub use parse_error::{ParseError, ParseErrorKind};
pub use specifiers::expand_specifiers;
pub use syntax::{MAX_LINE_LENGTH, UnitOption};
pub use unit_type::UnitType;
pub use words::{quote_argument, quote_word};
