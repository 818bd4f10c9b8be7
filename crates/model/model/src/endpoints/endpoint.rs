//! Where units listen, as `GET /fleet/v2/endpoints` returns it.

use serde::{Deserialize, Serialize};

/// A port of a running unit (`Port=`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Endpoint {
    /// The name of the unit.
    pub unit: String,
    /// The machine that runs it.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// The name of the machine; empty if unknown.
    pub hostname: String,
    /// The first address of the unit (`Address=`), or else that of its machine.
    pub address: String,
    /// The number of the port.
    pub port: u16,
    /// The name of the port; may be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub port_name: String,
}

impl Endpoint {
    /// Returns `10.0.0.1:80` or `[fd00::1]:80`.
    pub fn host_and_port(&self) -> String {
        let Endpoint { address, port, .. } = self;
        if address.contains(':') {
            format!("[{address}]:{port}")
        } else {
            format!("{address}:{port}")
        }
    }
}
