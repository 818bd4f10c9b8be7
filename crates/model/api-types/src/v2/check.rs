//! What systemd says about unit files: `fleetctl check`.

use std::net::IpAddr;
use std::ops::Not;

use serde::{Deserialize, Serialize};

/// Unit files to check.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct CheckRequest {
    /// Unit files and drop-ins.
    pub files: Vec<CheckedFile>,
    /// Instances of the templates among the files, such as `web@1.service`. A template is checked as
    /// its instances; without any, as one with an invented name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub instances: Vec<String>,
    /// The addresses of the units (`Address=`), which must not belong to a machine.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<CheckedAddress>,
}

/// An address of a unit, with specifiers expanded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CheckedAddress {
    /// The address, without a prefix.
    pub ip: IpAddr,
    /// The file that has the `Address=` option. A problem with the address is reported at this
    /// `path` and `line`.
    #[serde(default)]
    pub path: String,
    /// The line of the option.
    #[serde(default)]
    pub line: usize,
}

/// A unit file or drop-in.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct CheckedFile {
    /// The path below a directory of systemd, such as `web.service` or `web.service.d/a.conf`.
    pub path: String,
    /// The content.
    pub text: String,
}

/// The problems that systemd finds, ordered by place.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct CheckResult {
    /// The problems.
    pub problems: Vec<FileProblem>,
}

/// A problem in a unit file or drop-in.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct FileProblem {
    /// The path, as in the request.
    pub path: String,
    /// The line number from 1; 0 if the problem concerns the whole unit.
    pub line: usize,
    /// Whether the unit cannot start on any machine.
    #[serde(skip_serializing_if = "Not::not")]
    pub error: bool,
    /// What is wrong.
    pub message: String,
}
