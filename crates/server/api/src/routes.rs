//! All routes: one row for each, with what it does, who may use it and what serves it.
//!
//! `docs/reference/api.md` and `docs/internals/protocols.md` have the same rows; a test compares them.

use std::sync::Arc;

use api_types::v2::Role;
use axum::http::Method;
use axum::routing::{MethodFilter, MethodRouter, on};

use super::Api;
use super::reach::Limit;
use super::v1::{self, discovery, state};
use super::v2::{
    self, check, cluster, cordons, credentials, duplicates, events, journal, lost_machines,
};
use super::v2::{orphans, rebalance, rollouts, sets, simulate, unit_report, versions, watch, why};

/// Paths that are served without limits, and also while this machine is not registered: systemd and
/// monitoring need them most under load and during an outage.
pub(super) const MONITORING: [&str; 3] = ["/metrics", "/livez", "/readyz"];

/// The prefix of the requests that manage the cluster.
pub(super) const CLUSTER: &str = "/fleet/v2/cluster";

/// The beginning of the paths of a set.
pub(super) const SETS: &str = "/fleet/v2/sets/";

/// A method of a path.
pub(super) struct Route {
    pub(super) method: Method,
    /// The path below the API's version.
    pub(super) path: &'static str,
    /// The least role that may use it.
    pub(super) role: Role,
    /// How it treats a user who is limited to namespaces. `None` refuses such a user.
    pub(super) limit: Option<Limit>,
    pub(super) handler: MethodRouter<Arc<Api>>,
    /// What the documentation says about it.
    #[cfg(test)]
    pub(super) text: &'static str,
}

macro_rules! routes {
    ($($(#[doc = $text:literal])+ $method:ident $path:literal $role:ident $($limit:ident)? => $handler:expr;)+) => {
        vec![$(Route {
            method: Method::$method,
            path: $path,
            role: Role::$role,
            limit: [$(Limit::$limit)?].first().copied(),
            handler: on(MethodFilter::$method, $handler),
            #[cfg(test)]
            text: concat!($($text),+),
        }),+]
    };
}

/// All routes, with the beginnings of their paths.
pub(super) fn all() -> [(&'static str, Vec<Route>); 3] {
    [
        ("/fleet/v1", v1()),
        ("/v1-alpha", v1()),
        ("/fleet/v2", v2()),
    ]
}

/// The API of fleet 1.0, below `/fleet/v1` and `/v1-alpha`.
fn v1() -> Vec<Route> {
    routes! {
        /// the schema of this API
        GET "/discovery" Viewer Open => discovery::get;
        /// machines
        GET "/machines" Viewer Open => v1::machines::list;
        /// sets or removes metadata of machines
        PATCH "/machines" Operator => v1::machines::patch;
        /// units with their unit files and desired states
        GET "/units" Viewer Filtered => v1::units::list;
        /// one unit
        GET "/units/{name}" Viewer Named => v1::units::get;
        /// creates a unit, or changes its file or desired state
        PUT "/units/{name}" Operator Named => v1::units::put;
        /// destroys a unit
        DELETE "/units/{name}" Operator Named => v1::units::delete;
        /// systemd's state of units; `machineID=` and `unitName=` select some
        GET "/state" Viewer Filtered => state::list;
        /// systemd's state of one unit
        GET "/state/{name}" Viewer Named => state::get;
    }
}

/// What fleet 1.0 does not have, below `/fleet/v2`.
fn v2() -> Vec<Route> {
    routes! {
        /// all units without their files, with hash, desired state, machine, set and addresses
        GET "/units" Viewer Filtered => v2::units::list;
        /// creates or changes many units; a status for each
        PUT "/units" Operator Filtered => v2::units::put;
        /// the present unit file and the earlier ones, with time, author and the `message` of their deployment
        GET "/units/{name}/versions" Viewer Named => versions::get;
        /// [returns](../internals/protocols.md#undo-of-a-unit) a unit, or a template with its instances, to an earlier version
        POST "/units/{name}/undo" Operator Named => v2::undo::post;
        /// where the unit is, or what keeps it from each machine; `stickyUnits` are those whose data a move would leave behind
        GET "/units/{name}/why" Viewer Named => why::get;
        /// what `systemctl status` prints on the machine `machine=ID`; `color=1` with colors
        GET "/units/{name}/status" Viewer Named => unit_report::get;
        /// moves a unit: `{"machineID":"..."}`; with `operation=1`, its [operation](#operations)
        PUT "/units/{name}/machine" Operator => v2::units::put_machine;
        /// sets the number of instances of a template: `{"count":5}`; its [operation](#operations)
        POST "/units/{name}/scale" Operator Named => v2::scale::post;
        /// runs a command as the unit runs; `machine=ID` selects the machine of a global unit; both bodies are [frames](../internals/protocols.md#commands-in-units)
        POST "/units/{name}/exec" Operator Named => v2::exec::post;
        /// restarts, reloads or stops units: `{"verb":"restart","units":["web@1.service"]}`; a status for each
        POST "/orders" Operator Filtered => v2::orders::post;
        /// the status of all units on their machines, as a watch has it
        GET "/state" Viewer Filtered => watch::list;
        /// a stream: one line per unit, then one for each change
        POST "/watch" Viewer Filtered => watch::post;
        /// what systemd says about unit files:
        /// `{"problems":[{"path":"web.service","line":12,"message":"..."}]}`
        POST "/check" Viewer Open => check::post;
        /// what podman's generator rejects: `{"units":[{"path":"web.service","text":"..."}]}`; 409 if no machine has podman
        POST "/quadlets/check" Viewer Open => v2::quadlets::check;
        /// pulls the image of a Quadlet: `{"unit":"web.service","text":"..."}`; repeat it with the answer's `machineID` while that has `progress`, until it has `image` or `error`
        POST "/quadlets/image" Operator Filtered => v2::quadlets::image;
        /// the paths that the image of a Quadlet declares as volumes, if a machine has it; the same body
        POST "/quadlets/image-volumes" Operator Open => v2::quadlets::image_volumes;
        /// units that machines run and the records do not have
        GET "/orphans" Viewer Filtered => orphans::list;

        /// the last runs of jobs, latest first; `limit=N` for each job
        GET "/runs" Viewer Filtered => v2::runs::list;
        /// when timers elapse next, the earliest first
        GET "/timers" Viewer Filtered => v2::timers::get;
        /// memory and processor time of the units that have processes
        GET "/usage" Viewer Filtered => v2::usage::get;
        /// processor, memory, disks and pressure of machines and their units
        GET "/load" Viewer Filtered => v2::load::get;
        /// the machines' own drop-ins that override options of unit files
        GET "/overrides" Viewer Filtered => v2::overrides::get;
        /// where running units listen; `port=` selects a name or a number
        GET "/endpoints" Viewer Filtered => v2::endpoints::list;
        /// the addresses and ports of a DNS name, and the units that have it
        GET "/names/{name}" Viewer Filtered => v2::names::get;

        /// names, versions, sizes, authors and units, but no values
        GET "/credentials" Viewer Filtered => credentials::list;
        /// takes many values:
        /// `{"credentials":[{"name":"web.conf","value":"BASE64"}],"set":"shop"}`; a result for each
        PUT "/credentials" Operator Filtered => credentials::put_all;
        /// takes the value as the body: `{"changed":true,"version":"93a1..."}`
        PUT "/credentials/{name}" Operator Named => credentials::put;
        /// deletes a credential that no unit names, and the keys of a [store login](store-logins.md)
        DELETE "/credentials/{name}" Operator Named => credentials::delete;

        /// the manifests that unit files name, with their units and the machines that have a copy
        GET "/contents" Viewer => v2::contents::list;
        /// begins or continues the upload of the manifest with this SHA-256 and `size=N`; says what is missing
        PUT "/contents/{id}" Operator Open => v2::contents::put;
        /// takes parts of the manifest and of its contents
        POST "/contents/{id}/upload" Operator Open => v2::contents::upload;
        /// the manifest, as parts
        GET "/contents/{id}" Viewer Open => v2::contents::get;
        /// contents of the manifest, as parts: `[{"digest":"...","size":812}]`
        POST "/contents/{id}/download" Viewer Open => v2::contents::download;

        /// the directories of all volumes on all machines; `sizes=1` measures them
        GET "/volumes" Viewer Filtered => v2::volumes::list;
        /// backs up, restores, adopts or removes volumes; a stream
        POST "/volumes" Operator Filtered => v2::volumes::post;
        /// the states with which the volumes of `unit=` could continue, the newest first
        GET "/volumes/candidates" Viewer Filtered => v2::volumes::candidates;
        /// carries data of volumes and backups between two machines; only for members
        POST "/volumes/session" Admin => v2::volumes::session;
        /// all sets, each with the number of its units and its latest deployment
        GET "/sets" Viewer Filtered => sets::list;
        /// deletes a set that has no units, with its deployments
        DELETE "/sets/{name}" Operator Named => sets::delete;
        /// what a directory would change; nothing is changed
        POST "/sets/{name}/plan" Viewer Filtered => sets::apply::plan;
        /// records a directory as the next deployment; its plan
        POST "/sets/{name}/deployments" Operator Filtered => sets::apply::post;
        /// the kept deployments without their units, latest first
        GET "/sets/{name}/deployments" Viewer Named => sets::history;
        /// one deployment, with the progress of each unit
        GET "/sets/{name}/deployments/{number}" Viewer Named => sets::get;
        /// the differences between the deployments `from=N` and `to=N`
        GET "/sets/{name}/diff" Viewer Named => sets::diff;
        /// records the return to an earlier deployment: `{"to":9}`; its plan
        POST "/sets/{name}/undo" Operator Named => sets::apply::undo;
        /// lets the latest deployment continue beyond its canaries: `{"deployment":9}` or `{}`; the deployment
        POST "/sets/{name}/promote" Operator Named => sets::promote;
        /// notes that a client has found a directory invalid, so that an undo does not go back instead
        POST "/sets/{name}/refusal" Operator Named => sets::apply::refuse;

        /// the latest rollout of each service; `service=NAME` selects some
        GET "/rollouts" Viewer Filtered => rollouts::list;

        /// with `all=1`, the running and recent operations; otherwise the latest `scale` of each template, and `rebalance`
        GET "/operations" Viewer Filtered => v2::operations::list;
        /// one operation, by its number; `follow=1` streams it after each change, until it has ended
        GET "/operations/{name}" Viewer Filtered => v2::operations::get;
        /// [cancels](../guides/maintenance.md#follow-or-cancel-an-operation) an operation
        DELETE "/operations/{name}" Operator Filtered => v2::operations::cancel;

        /// the latest `protocol` of this daemon, the `clusterProtocol` that all machines support, and the machine to upgrade first
        GET "/capabilities" Viewer Open => crate::releases::get;
        /// all machines with their hostnames, versions, architectures, cordons and instability, also members that are off
        GET "/machines" Viewer Open => v2::machines::list;
        /// the machine's capacity, its units, and those that a drain leaves there
        GET "/machines/{id}" Viewer Filtered => v2::machines::get;
        /// cordons or drains a machine; with `operation=1`, the [operation](#operations) of the drain
        PUT "/machines/{id}/cordon" Operator => cordons::put;
        /// ends the cordon or drain
        DELETE "/machines/{id}/cordon" Operator => cordons::delete;
        /// the latest reboot: its machines, how many are `done`, the `step` of the next one, and the `failure`
        GET "/reboot" Viewer => v2::reboot::get;
        /// reboots machines one at a time: `{"machineIDs":["..."]}`; a `command` needs the role admin
        POST "/reboot" Operator => v2::reboot::post;
        /// ends the reboot that is in progress
        DELETE "/reboot" Operator => v2::reboot::delete;
        /// all cordons, by machine ID
        GET "/cordons" Viewer Open => cordons::list;
        /// lost machines, how many units wait for each, and the `stickyUnits` among them
        GET "/lost-machines" Viewer Filtered => lost_machines::list;
        /// forgets a lost machine
        DELETE "/lost-machines/{id}" Operator => lost_machines::delete;
        /// forgets a lost machine that is off, and releases its fenced units
        POST "/machines/{id}/powered-off" Operator => v2::fencing::powered_off;
        /// the state of the machine's power, as the fence agent of each other machine reports it
        POST "/machines/{id}/fence-test" Operator => v2::fencing::test;
        /// machines that are kept out because another has the same machine ID, including clones of members
        GET "/duplicates" Viewer Open => duplicates::list;

        /// moves that would even out the load, up to `max=N`
        GET "/rebalance" Viewer => rebalance::get;
        /// has the leader make these moves; the `plan` and its [operation](#operations)
        POST "/rebalance" Operator => rebalance::post;
        /// what the scheduler would do after a change; nothing is changed
        POST "/simulate" Viewer => simulate::post;

        /// the members, their health, their roles, and whether writes succeed; also without a leader
        GET "/cluster" Viewer Filtered => cluster::status::get;
        /// tests this machine's disk and its links to members: `{"members":["ID"]}`
        POST "/cluster/reports" Admin => cluster::reports::post;
        /// has the machines try the paths between them: `problems` with their remedies, and the `publicPorts` of units
        POST "/cluster/check" Admin => cluster::paths::check;
        /// makes the machines give each other their addresses in a network: `{"network":"10.0.0.0/24"}`, or `null`
        PUT "/cluster/preferred-network" Admin => cluster::preferred_network::put;
        /// opens a port of this machine for a check, and names its firewall
        POST "/cluster/check/listen" Admin => cluster::paths::listen;
        /// makes this machine's connections of a check
        POST "/cluster/check/connect" Admin => cluster::paths::connect;
        /// makes a machine with a join token a member; needs no certificate
        POST "/cluster/join" Viewer => cluster::join::post;
        /// the certificates that count, for members that were off; also without a leader
        GET "/cluster/access-list" Admin => cluster::members::access_list;
        /// a join token: `{"validSeconds":3600}`
        POST "/cluster/tokens" Admin => cluster::tokens::post;
        /// revokes all join tokens
        DELETE "/cluster/tokens" Admin => cluster::tokens::delete;
        /// removes a machine and revokes its certificate; `force=1` also if it is online
        DELETE "/cluster/members/{id}" Admin => cluster::members::delete;
        /// the network, the paths between the machines, and the ports that it closes
        GET "/cluster/network" Viewer => cluster::network::get;
        /// enables the network, which becomes active when all paths work: `{"range":"10.213.0.0/16"}`
        PUT "/cluster/network" Admin => cluster::network::put;
        /// disables the network
        DELETE "/cluster/network" Admin => cluster::network::delete;
        /// the users and their roles
        GET "/cluster/users" Admin => cluster::users::list;
        /// adds a user: `{"role":"viewer","certificateRequest":"..."}` (PEM); it expires with `validSeconds`; `namespaces` [limits](namespaces.md#limited-users) the user
        PUT "/cluster/users/{name}" Admin => cluster::users::put;
        /// removes a user and revokes the certificate
        DELETE "/cluster/users/{name}" Admin => cluster::users::delete;
        /// a link with which one browser [signs in](../guides/web-page.md#give-the-page-a-permanent-address): `{"validSeconds":900}`; for another user it needs the role `admin`
        POST "/cluster/users/{name}/sign-in" Viewer Open => cluster::users::sign_in;
        /// begins to replace the CA; a user keeps access with `{"certificateRequest":"..."}` (PEM)
        POST "/cluster/ca" Admin => cluster::ca::post;
        /// all records, including the private key of the cluster
        GET "/cluster/backup" Admin => cluster::store::backup;
        /// the time, units, sets and members of the backup in the body
        POST "/cluster/inspect-backup" Admin => cluster::store::inspect;
        /// where the backups of volumes go, and their key
        GET "/cluster/backup-target" Admin => v2::volumes::target::get;
        /// tests and sets that: `{"repository":"s3:...","environment":{},"key":"..."}`
        PUT "/cluster/backup-target" Admin => v2::volumes::target::put;
        /// replaces all records with those of a backup
        POST "/cluster/restore" Admin => cluster::store::restore;
        /// what would be lost if this machine continued alone
        GET "/cluster/recover" Admin => cluster::store::recover_status;
        /// continues with this machine alone as a new cluster
        POST "/cluster/recover" Admin => cluster::store::recover;

        /// one JSON object for each event, on a line of its own, oldest first
        GET "/events" Viewer Filtered => events::list;
        /// a number that changes with the cluster: `{"revision":812}`;
        /// `after=812` waits up to 5 s for a change
        GET "/revision" Viewer Open => v2::revision::get;

        /// journal entries of all machines, ordered by time
        POST "/journal" Viewer Filtered => journal::post;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Compares the rows with the tables of the manual.
    #[test]
    fn every_route_is_documented() {
        let row = |prefix: &str, route: &Route| {
            let path = route.path.replace("{name}", "NAME").replace("{id}", "ID");
            let path = path.replace("{number}", "N");
            let (method, text) = (&route.method, route.text.trim());
            format!("| `{method} {prefix}{path}` | {text} |")
        };
        // `/v1-alpha` is another name of `/fleet/v1`
        let documented_routes = all()
            .into_iter()
            .filter(|(prefix, _)| *prefix != "/v1-alpha");
        let rows: BTreeSet<String> = documented_routes
            .flat_map(|(prefix, routes)| routes.into_iter().map(move |it| row(prefix, &it)))
            .collect();
        let pages = concat!(
            include_str!("../../../../docs/reference/api.md"),
            include_str!("../../../../docs/internals/protocols.md")
        );
        let documented: BTreeSet<String> = pages
            .lines()
            .filter(|line| line.contains("` | "))
            .filter(|line| line.contains(" /fleet/v"))
            .map(str::to_owned)
            .collect();
        let differences: Vec<_> = rows.symmetric_difference(&documented).collect();
        assert!(differences.is_empty(), "{differences:#?}");
    }
}
