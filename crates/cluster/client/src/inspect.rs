//! What units do: their runs, their usage, their load and their endpoints.
//!
//! `units` are names, templates or patterns; none select all units.

use api_types::v2::{Endpoint, Load, Overrides, Resolution, Timers, UnitRun, Usage};

use crate::client::{encode_query, percent_encode};
use crate::{Client, ClientError};

impl Client {
    /// Returns the last `limit` runs of each job, latest first. A timer stands for its service.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn runs(&self, units: &[String], limit: usize) -> Result<Vec<UnitRun>, ClientError> {
        self.get(&path("runs", units, "limit", Some(&limit.to_string())))
            .await
    }

    /// Returns the memory and processor time of units, on all machines or on the one with this ID.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn usage(
        &self,
        units: &[String],
        machine: Option<&str>,
    ) -> Result<Usage, ClientError> {
        self.get(&path("usage", units, "machine", machine)).await
    }

    /// Returns the load of units and their machines since the previous request, on all machines or on
    /// the one with this ID.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn load(&self, units: &[String], machine: Option<&str>) -> Result<Load, ClientError> {
        self.get(&path("load", units, "machine", machine)).await
    }

    /// As [`load`](Self::load), with the history of the units. Without `units`, with that of the
    /// machine.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn load_history(
        &self,
        units: &[String],
        machine: Option<&str>,
    ) -> Result<Load, ClientError> {
        let path = path("load", units, "machine", machine);
        self.get(&format!("{path}&view=history")).await
    }

    /// Returns the recent load of all machines, with the units that are at their memory limit.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn load_summary(&self) -> Result<Load, ClientError> {
        self.get("/fleet/v2/load?view=summary").await
    }

    /// Returns the machines' own drop-ins that override the files of these units, or of all.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn overrides(&self, units: &[String]) -> Result<Overrides, ClientError> {
        self.get(&path("overrides", units, "machine", None)).await
    }

    /// Returns when these timers, or all, elapse next.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn timers(&self, units: &[String]) -> Result<Timers, ClientError> {
        self.get(&path("timers", units, "machine", None)).await
    }

    /// Returns where running units listen: on all ports, or on those with this name or number.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn unit_endpoints(
        &self,
        units: &[String],
        port: Option<&str>,
    ) -> Result<Vec<Endpoint>, ClientError> {
        self.get(&path("endpoints", units, "port", port)).await
    }

    /// Returns the answer for a DNS name of the cluster or for the name of a unit, with its reason.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn resolve(
        &self,
        name: &str,
        namespace: Option<&model::Namespace>,
    ) -> Result<Resolution, ClientError> {
        let query = namespace.map_or_else(String::new, |it| format!("?namespace={it}"));
        self.get(&format!("/fleet/v2/names/{}{query}", percent_encode(name)))
            .await
    }
}

fn path(route: &str, units: &[String], parameter: &str, value: Option<&str>) -> String {
    let mut query: Vec<_> = units.iter().map(|unit| ("unit", unit.as_str())).collect();
    query.extend(value.map(|value| (parameter, value)));
    format!("/fleet/v2/{route}?{}", encode_query(&query))
}
