//! All query parameters. Each has one meaning and one schema on all routes.

/// What [`crate::selection::Selection`] reads.
pub(crate) type Selection = (Unit, Machine, Namespace);

/// What [`crate::page_token::PageToken`] reads.
pub(crate) type Page = (NextPageToken, Limit);

macro_rules! parameters {
    ($(#[doc = $text:literal] $type:ident $name:literal $schema:expr;)+) => {
        enum Position { $($type),+ }

        /// The names, in the order of their bits.
        pub(super) const NAMES: &[&str] = &[$($name),+];

        $(
            #[doc = $text]
            pub(crate) struct $type;

            impl super::Parameters for $type {
                const BITS: u64 = 1 << Position::$type as u32;

                #[cfg(test)]
                fn describe() -> Vec<serde_json::Value> {
                    use crate::routes::openapi::parameter::*;
                    vec![in_query($name, $text.trim(), &$schema)]
                }
            }
        )+
    };
}

parameters! {
    /// Only changes after this revision
    After "after" number();
    /// Operations of all kinds
    All "all" flag();
    /// Without counting the units
    Brief "brief" flag();
    /// The machines first check the needs of the units, or their ports as well
    Check "check" one_of(&["needs", "all"]);
    /// With the colors of a terminal
    Color "color" flag();
    /// Test the members now, or use the tests of the last 30 seconds
    Diagnose "diagnose" one_of(&["now", "recent"]);
    /// Only compare
    DryRun "dry-run" flag();
    /// Stream each change
    Follow "follow" flag();
    /// Even if the machine is online
    Force "force" flag();
    /// Answer with the target groups of Prometheus' HTTP service discovery instead
    Format "format" one_of(&["prometheus"]);
    /// The number of a deployment
    From "from" number();
    /// Add the last four hours to the `traffic` of the domains with these URLs
    History "history" texts();
    /// Only events of these kinds
    Kind "kind" texts();
    /// At most this many
    Limit "limit" number();
    /// At most this many
    Lines "lines" number();
    /// Only what this machine has, without fetching from others
    Local "local" flag();
    /// The ID of a machine
    Machine "machine" text();
    /// The ID of a machine
    MachineId "machineID" text();
    /// At most this many
    Max "max" number();
    /// Only this namespace; names may lack its prefix
    Namespace "namespace" text();
    /// From the previous page
    NextPageToken "nextPageToken" text();
    /// Answer with the operation
    Operation "operation" flag();
    /// The name or number of a port
    Port "port" text();
    /// Templates, or single units
    Service "service" texts();
    /// What the members exchange, as JSON
    Session "session" text();
    /// The name of a set
    Set "set" text();
    /// In milliseconds since the Unix epoch
    Since "since" number();
    /// The bytes of the manifest
    Size "size" number();
    /// Measure the directories
    Sizes "sizes" flag();
    /// The number of a deployment
    To "to" number();
    /// Names, patterns or templates
    Unit "unit" texts();
    /// Add the requests that the fronts have counted
    Traffic "traffic" flag();
    /// The name of a unit
    UnitName "unitName" text();
    /// Add the last four hours, or leave most units out
    View "view" one_of(&["history", "summary"]);
    /// Request the URL of each domain of the `set` now
    Visit "visit" flag();
}
