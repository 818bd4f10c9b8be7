//! All routes: one row for each, with what it does, who may use it and what serves it.
//!
//! `docs/reference/api.md` and `docs/internals/protocols.md` have the same rows; a test compares them.
//! A row ends with its operation ID. `openapi` takes parameters and bodies from the handler's signature.

#[cfg(test)]
mod judged;
#[cfg(test)]
pub(crate) mod openapi;

use std::sync::Arc;

use api_types::v2::Role;
use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::Method;
use axum::response::Response;
use axum::routing::{MethodFilter, MethodRouter, on};
use futures_util::future::BoxFuture;

use super::Api;
use super::reach::Limit;
use super::response::{Json, Opaque};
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
    #[cfg(test)]
    signature: openapi::signature::Signature,
}

macro_rules! routes {
    ($($(#[doc = $text:literal])+ $method:ident $path:literal $role:ident $($limit:ident)? =>
        $handler:path as $name:ident;)+) => {
        vec![$(Route {
            method: Method::$method,
            path: $path,
            role: Role::$role,
            limit: [$(Limit::$limit)?].first().copied(),
            handler: serve(MethodFilter::$method, $handler),
            #[cfg(test)]
            text: concat!($($text),+),
            #[cfg(test)]
            signature: openapi::signature::Described::signature(&$handler, stringify!($name)),
        }),+]
    };
}

type AnyHandler = dyn Fn(Request, Arc<Api>) -> BoxFuture<'static, Response> + Send + Sync;

/// Like [`on`], which would compile axum's stack of services again for each handler.
fn serve<T>(
    method: MethodFilter,
    handler: impl Handler<T, Arc<Api>, Future = BoxFuture<'static, Response>>,
) -> MethodRouter<Arc<Api>> {
    serve_any(
        method,
        Arc::new(move |request, api| handler.clone().call(request, api)),
    )
}

fn serve_any(method: MethodFilter, handler: Arc<AnyHandler>) -> MethodRouter<Arc<Api>> {
    on(
        method,
        move |State(api): State<Arc<Api>>, request: Request| handler(request, api),
    )
}

/// All routes, with the beginnings of their paths.
pub(super) fn all() -> [(&'static str, Vec<Route>); 3] {
    [
        ("/fleet/v1", v1()),
        ("/v1-alpha", v1()),
        ("/fleet/v2", v2()),
    ]
}

async fn description() -> Json<Opaque> {
    Json::document(include_str!("../../../../docs/reference/openapi.json"))
}

/// The API of fleet 1.0, below `/fleet/v1` and `/v1-alpha`.
fn v1() -> Vec<Route> {
    routes! {
        /// the schema of this API
        GET "/discovery" Viewer Open => discovery::get as v1_discovery;
        /// machines
        GET "/machines" Viewer Open => v1::machines::list as v1_list_machines;
        /// sets or removes metadata of machines
        PATCH "/machines" Operator => v1::machines::patch as v1_change_metadata;
        /// units with their unit files and desired states
        GET "/units" Viewer Filtered => v1::units::list as v1_list_units;
        /// one unit
        GET "/units/{name}" Viewer Named => v1::units::get as v1_get_unit;
        /// creates a unit, or changes its file or desired state
        PUT "/units/{name}" Operator Named => v1::units::put as v1_put_unit;
        /// destroys a unit
        DELETE "/units/{name}" Operator Named => v1::units::delete as v1_destroy_unit;
        /// systemd's state of units; `machineID=` and `unitName=` select some
        GET "/state" Viewer Filtered => state::list as v1_list_states;
        /// systemd's state of one unit
        GET "/state/{name}" Viewer Named => state::get as v1_get_state;
    }
}

/// What fleet 1.0 does not have, below `/fleet/v2`.
fn v2() -> Vec<Route> {
    routes! {
        /// this API in OpenAPI 3.1
        GET "/openapi.json" Viewer Open => description as get_description;
        /// all units without their files, with hash, desired state, machine, set and addresses
        GET "/units" Viewer Filtered => v2::units::list as list_units;
        /// creates or changes many units; a status for each
        PUT "/units" Operator Filtered => v2::units::put as put_units;
        /// the present unit file and the earlier ones, with time, author and the `message` of their deployment
        GET "/units/{name}/versions" Viewer Named => versions::get as list_versions;
        /// [returns](../internals/protocols.md#undo-of-a-unit) a unit, or a template with its instances, to an earlier version
        POST "/units/{name}/undo" Operator Named => v2::undo::post as undo_unit;
        /// where the unit is, or what keeps it from each machine; `stickyUnits` are those whose data a move would leave behind
        GET "/units/{name}/why" Viewer Named => why::get as explain_unit;
        /// what `systemctl status` prints on the machine `machine=ID`; `color=1` with colors
        GET "/units/{name}/status" Viewer Named => unit_report::get as get_unit_report;
        /// moves a unit: `{"machineID":"..."}`; with `operation=1`, its [operation](#operations)
        PUT "/units/{name}/machine" Operator => v2::units::put_machine as move_unit;
        /// sets the number of instances of a template: `{"count":5}`; its [operation](#operations)
        POST "/units/{name}/scale" Operator Named => v2::scale::post as scale;
        /// runs a command as the unit runs; `machine=ID` selects the machine of a global unit; both bodies are [frames](../internals/protocols.md#commands-in-units)
        POST "/units/{name}/exec" Operator Named => v2::exec::post as run_command;
        /// restarts, reloads or stops units: `{"verb":"restart","units":["web@1.service"]}`; a status for each
        POST "/orders" Operator Filtered => v2::orders::post as order;
        /// the status of all units on their machines, as a watch has it
        GET "/state" Viewer Filtered => watch::list as list_states;
        /// a stream: one line per unit, then one for each change
        POST "/watch" Viewer Filtered => watch::post as watch_units;
        /// what systemd says about unit files:
        /// `{"problems":[{"path":"web.service","line":12,"message":"..."}]}`
        POST "/check" Viewer Open => check::post as check_units;
        /// what podman's generator rejects: `{"units":[{"path":"web.service","text":"..."}]}`; 409 if no machine has podman
        POST "/quadlets/check" Viewer Open => v2::quadlets::check as check_quadlets;
        /// pulls the image of a Quadlet: `{"unit":"web.service","text":"..."}`; repeat it with the answer's `machineID` while that has `progress`, until it has `image` or `error`
        POST "/quadlets/image" Operator Filtered => v2::quadlets::image as pull_image;
        /// builds an image on the first `machine=` that has podman; only for fleetctl
        POST "/quadlets/build" Operator Filtered => v2::build::post as build_image;
        /// the paths that the image of a Quadlet declares as volumes, if a machine has it; the same body
        POST "/quadlets/image-volumes" Operator Open => v2::quadlets::image_volumes as list_image_volumes;
        /// units that machines run and the records do not have
        GET "/orphans" Viewer Filtered => orphans::list as list_orphans;

        /// the last runs of jobs, latest first; `limit=N` for each job
        GET "/runs" Viewer Filtered => v2::runs::list as list_runs;
        /// when timers elapse next, the earliest first
        GET "/timers" Viewer Filtered => v2::timers::get as list_timers;
        /// memory and CPU time of the units that have processes
        GET "/usage" Viewer Filtered => v2::usage::get as get_usage;
        /// CPU, memory, disks and pressure of machines and their units
        GET "/load" Viewer Filtered => v2::load::get as get_load;
        /// the machines' own drop-ins that override options of unit files
        GET "/overrides" Viewer Filtered => v2::overrides::get as list_overrides;
        /// where running units listen; `port=` selects a name or a number
        GET "/endpoints" Viewer Filtered => v2::endpoints::list as list_endpoints;
        /// the addresses and ports of a DNS name, and the units that have it
        GET "/names/{name}" Viewer Filtered => v2::names::get as resolve;

        /// names, versions, sizes, authors and units, but no values
        GET "/credentials" Viewer Filtered => credentials::list as list_credentials;
        /// takes many values:
        /// `{"credentials":[{"name":"web.conf","value":"BASE64"}],"set":"shop"}`; a result for each
        PUT "/credentials" Operator Filtered => credentials::put_all as put_credentials;
        /// takes the value as the body: `{"changed":true,"version":"93a1..."}`
        PUT "/credentials/{name}" Operator Named => credentials::put as put_credential;
        /// deletes a credential that no unit names, and the keys of a [store login](store-logins.md)
        DELETE "/credentials/{name}" Operator Named => credentials::delete as delete_credential;

        /// the manifests that unit files name, with their units and the machines that have a copy
        GET "/contents" Viewer => v2::contents::list as list_manifests;
        /// begins or continues the upload of the manifest with this SHA-256 and `size=N`; says what is missing
        PUT "/contents/{id}" Operator Open => v2::contents::put as begin_upload;
        /// takes parts of the manifest and of its contents
        POST "/contents/{id}/upload" Operator Open => v2::contents::upload as upload;
        /// the manifest, as parts
        GET "/contents/{id}" Viewer Open => v2::contents::get as get_manifest;
        /// contents of the manifest, as parts: `[{"digest":"...","size":812}]`
        POST "/contents/{id}/download" Viewer Open => v2::contents::download as download;

        /// the directories of all volumes on all machines; `sizes=1` measures them
        GET "/volumes" Viewer Filtered => v2::volumes::list as list_volumes;
        /// backs up, restores, adopts or removes volumes; a stream
        POST "/volumes" Operator Filtered => v2::volumes::post as change_volumes;
        /// the states with which the volumes of `unit=` could continue, the newest first
        GET "/volumes/candidates" Viewer Filtered => v2::volumes::candidates as list_candidates;
        /// carries data of volumes and backups between two machines; only for members
        POST "/volumes/session" Admin => v2::volumes::session as open_volume_session;
        /// all sets, each with the number of its units and its latest deployment
        GET "/sets" Viewer Filtered => sets::list as list_sets;
        /// deletes a set that has no units, with its deployments
        DELETE "/sets/{name}" Operator Named => sets::delete as delete_set;
        /// what a directory would change; nothing is changed
        POST "/sets/{name}/plan" Viewer Filtered => sets::apply::plan as plan_deployment;
        /// records a directory as the next deployment; its plan
        POST "/sets/{name}/deployments" Operator Filtered => sets::apply::post as deploy;
        /// the kept deployments without their units, latest first
        GET "/sets/{name}/deployments" Viewer Named => sets::history as list_deployments;
        /// one deployment, with the progress of each unit
        GET "/sets/{name}/deployments/{number}" Viewer Named => sets::get as get_deployment;
        /// the differences between the deployments `from=N` and `to=N`
        GET "/sets/{name}/diff" Viewer Named => sets::diff as compare_deployments;
        /// records the return to an earlier deployment: `{"to":9}`; its plan
        POST "/sets/{name}/undo" Operator Named => sets::apply::undo as undo_set;
        /// the names of the variables in the credentials that the set's units read, but no values
        GET "/sets/{name}/variables" Viewer Named => sets::variables::list as list_variables;
        /// records a deployment that [sets and removes variables](../guides/variables.md): `{"values":{"PAGE_SIZE":"50"},"remove":["DEBUG"]}`; its plan; 409 during another deployment
        POST "/sets/{name}/variables" Operator Named => sets::apply::change_variables as change_variables;
        /// lets the latest deployment continue beyond its canaries: `{"deployment":9}` or `{}`; the deployment
        POST "/sets/{name}/promote" Operator Named => sets::promote as promote;
        /// notes that a client has found a directory invalid, so that an undo does not go back instead
        POST "/sets/{name}/refusal" Operator Named => sets::apply::refuse as note_refusal;

        /// the latest rollout of each service; `service=NAME` selects some
        GET "/rollouts" Viewer Filtered => rollouts::list as list_rollouts;

        /// with `all=1`, the running and recent operations; otherwise the latest `scale` of each template, and `rebalance`
        GET "/operations" Viewer Filtered => v2::operations::list as list_operations;
        /// one operation, by its number; `follow=1` streams it after each change, until it has ended
        GET "/operations/{name}" Viewer Filtered => v2::operations::get as get_operation;
        /// [cancels](../guides/maintenance.md#follow-or-cancel-an-operation) an operation
        DELETE "/operations/{name}" Operator Filtered => v2::operations::cancel as cancel_operation;

        /// the latest `protocol` of this daemon, the `clusterProtocol` that all machines support, and the machine to upgrade first
        GET "/capabilities" Viewer Open => v2::capabilities::get as get_capabilities;
        /// all machines with their hostnames, versions, architectures, cordons and instability, also members that are off
        GET "/machines" Viewer Open => v2::machines::list as list_machines;
        /// the machine's capacity, its units, and those that a drain leaves there
        GET "/machines/{id}" Viewer Filtered => v2::machines::get as get_machine;
        /// cordons or drains a machine; with `operation=1`, the [operation](#operations) of the drain
        PUT "/machines/{id}/cordon" Operator => cordons::put as cordon;
        /// ends the cordon or drain
        DELETE "/machines/{id}/cordon" Operator => cordons::delete as uncordon;
        /// the latest reboot: its machines, how many are `done`, the `step` of the next one, and the `failure`
        GET "/reboot" Viewer => v2::reboot::get as get_reboot;
        /// reboots machines one at a time: `{"machineIDs":["..."]}`; a `command` needs the role admin
        POST "/reboot" Operator => v2::reboot::post as reboot;
        /// ends the reboot that is in progress
        DELETE "/reboot" Operator => v2::reboot::delete as cancel_reboot;
        /// all cordons, by machine ID
        GET "/cordons" Viewer Open => cordons::list as list_cordons;
        /// lost machines, how many units wait for each, and the `stickyUnits` among them
        GET "/lost-machines" Viewer Filtered => lost_machines::list as list_lost_machines;
        /// forgets a lost machine
        DELETE "/lost-machines/{id}" Operator => lost_machines::delete as forget_machine;
        /// forgets a lost machine that is off, and releases its fenced units
        POST "/machines/{id}/powered-off" Operator => v2::fencing::powered_off as forget_powered_off;
        /// the state of the machine's power, as the fence agent of each other machine reports it
        POST "/machines/{id}/fence-test" Operator => v2::fencing::test as test_fence;
        /// machines that are kept out because another has the same machine ID, including clones of members
        GET "/duplicates" Viewer Open => duplicates::list as list_duplicates;

        /// moves that would even out the load, up to `max=N`
        GET "/rebalance" Viewer => rebalance::get as plan_rebalance;
        /// has the leader make these moves; the `plan` and its [operation](#operations)
        POST "/rebalance" Operator => rebalance::post as rebalance;
        /// what the scheduler would do after a change; nothing is changed
        POST "/simulate" Viewer => simulate::post as simulate;
        /// the [warnings](warnings.md#in-the-api) that several changes would get together; nothing is changed
        POST "/warnings" Viewer Filtered => v2::warnings::post as list_warnings;

        /// the members, their health, their roles, and whether writes succeed; also without a leader
        GET "/cluster" Viewer Filtered => cluster::status::get as get_cluster;
        /// what the machines have found wrong with themselves and with units, and which units would not fail over
        GET "/problems" Viewer Filtered => v2::problems::get as list_problems;
        /// has this machine check subjects now, and publish its conditions
        POST "/cluster/conditions" Admin => v2::problems::check as check_conditions;
        /// tests this machine's disk and its links to members: `{"members":["ID"]}`
        POST "/cluster/reports" Admin => cluster::reports::post as get_member_report;
        /// has the machines try the paths between them: `problems` with their remedies, and the `publicPorts` of units
        POST "/cluster/check" Admin => cluster::paths::check as check_paths;
        /// makes the machines give each other their addresses in a network: `{"network":"10.0.0.0/24"}`, or `null`
        PUT "/cluster/preferred-network" Admin => cluster::preferred_network::put as prefer_network;
        /// whether the cluster is [strict](warnings.md#a-strict-cluster)
        GET "/cluster/strict" Viewer Open => cluster::strict::get as get_strictness;
        /// makes the cluster strict, or ends that: `{"strict":true}`
        PUT "/cluster/strict" Admin => cluster::strict::put as set_strictness;
        /// opens a port of this machine for a check, and names its firewall
        POST "/cluster/check/listen" Admin => cluster::paths::listen as listen_for_check;
        /// makes this machine's connections of a check
        POST "/cluster/check/connect" Admin => cluster::paths::connect as connect_for_check;
        /// makes a machine with a join token a member; needs no certificate
        POST "/cluster/join" Viewer => cluster::join::post as join;
        /// the certificates that count, for members that were off; also without a leader
        GET "/cluster/access-list" Admin => cluster::members::access_list as get_access_list;
        /// a join token: `{"validSeconds":3600}`
        POST "/cluster/tokens" Admin => cluster::tokens::post as create_token;
        /// revokes all join tokens
        DELETE "/cluster/tokens" Admin => cluster::tokens::delete as revoke_tokens;
        /// removes a machine and revokes its certificate; `force=1` also if it is online
        DELETE "/cluster/members/{id}" Admin => cluster::members::delete as remove_member;
        /// the network, the paths between the machines, and the ports that it closes
        GET "/cluster/network" Viewer => cluster::network::get as get_network;
        /// enables the network, which becomes active when all paths work: `{"range":"10.213.0.0/16"}`
        PUT "/cluster/network" Admin => cluster::network::put as enable_network;
        /// disables the network
        DELETE "/cluster/network" Admin => cluster::network::delete as disable_network;
        /// the domains with their units and certificates, and the machines and settings of the front; `traffic=1` adds the counts of requests, and `set=NAME&visit=1` what a visitor gets
        GET "/domains" Viewer Filtered => cluster::front::get as list_domains;
        /// the instances of domains that run on this machine, for fronts without a leader
        GET "/cluster/site-instances" Admin => cluster::front::instances as list_site_instances;
        /// the requests that this machine's front has counted
        GET "/cluster/traffic" Admin => cluster::traffic::own as get_own_traffic;
        /// has this machine's front request the URLs of domains
        POST "/cluster/visits" Admin => cluster::traffic::visit as visit_domains;
        /// enables, changes or disables the front
        PUT "/cluster/front" Admin => cluster::front::put as set_front;
        /// changes the directives, the certificate, the access log or the error page of a host name; its directives
        PUT "/cluster/front/{name}" Admin => cluster::front::put_site as change_site;
        /// orders the certificate of a host name as soon as the limits allow
        POST "/cluster/front/{name}/renew" Admin => cluster::front::renew as renew_certificate;
        /// the host that gets alarms, and the problems that it was sent
        GET "/cluster/alarms" Viewer => cluster::alarms::get as get_alarms;
        /// tests and sets the webhook
        PUT "/cluster/alarms" Admin => cluster::alarms::put as enable_alarms;
        /// removes the webhook
        DELETE "/cluster/alarms" Admin => cluster::alarms::delete as disable_alarms;
        /// sends a test message
        POST "/cluster/alarms/test" Admin => cluster::alarms::test as test_alarms;
        /// sends an alarm or a heartbeat for a leader that cannot reach its server
        POST "/cluster/alarms/relay" Admin => cluster::alarms::relay as relay_alarm;
        /// the users and their roles
        GET "/cluster/users" Admin => cluster::users::list as list_users;
        /// adds a user: `{"role":"viewer","certificateRequest":"..."}` (PEM); it expires with `validSeconds`; `namespaces` [limits](../guides/users.md#limit-a-user-to-a-namespace) the user
        PUT "/cluster/users/{name}" Admin => cluster::users::put as put_user;
        /// gives a user a new certificate: `{"certificateRequest":"...","validSeconds":7776000}`; the one in use stays valid
        POST "/cluster/users/{name}/renewal" Admin => cluster::users::renew as renew_user;
        /// removes a user and revokes the certificate
        DELETE "/cluster/users/{name}" Admin => cluster::users::delete as remove_user;
        /// a link with which one browser [signs in](../guides/web-page.md#give-the-web-ui-a-permanent-address): `{"validSeconds":900}`; for another user it needs the role `admin`
        POST "/cluster/users/{name}/sign-in" Viewer Open => cluster::users::sign_in as create_sign_in_link;
        /// begins to replace the CA; a user keeps access with `{"certificateRequest":"..."}` (PEM)
        POST "/cluster/ca" Admin => cluster::ca::post as replace_ca;
        /// all records, including the private key of the cluster
        GET "/cluster/backup" Admin => cluster::store::backup as back_up;
        /// the time, units, sets and members of the backup in the body
        POST "/cluster/inspect-backup" Admin => cluster::store::inspect as inspect_backup;
        /// where the backups of volumes go, and their key
        GET "/cluster/backup-target" Admin => v2::volumes::target::get as get_backup_target;
        /// tests and sets that: `{"repository":"s3:...","environment":{},"key":"..."}`
        PUT "/cluster/backup-target" Admin => v2::volumes::target::put as set_backup_target;
        /// replaces all records with those of a backup
        POST "/cluster/restore" Admin => cluster::store::restore as restore;
        /// what would be lost if this machine continued alone
        GET "/cluster/recover" Admin => cluster::store::recover_status as plan_recovery;
        /// continues with this machine alone as a new cluster
        POST "/cluster/recover" Admin => cluster::store::recover as recover;

        /// one JSON object for each event, on a line of its own, oldest first
        GET "/events" Viewer Filtered => events::list as list_events;
        /// a number that changes with the cluster: `{"revision":812}`;
        /// `after=812` waits up to 5 s for a change
        GET "/revision" Viewer Open => v2::revision::get as get_revision;

        /// journal entries of all machines, ordered by time
        POST "/journal" Viewer Filtered => journal::post as read_journal;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_route_that_filters_knows_its_caller() {
        for route in all().into_iter().flat_map(|(_, routes)| routes) {
            let knows = route.signature.takes::<crate::reach::Reach>()
                || route.signature.takes::<crate::judge::Judge>()
                || route.signature.takes::<axum::Extension<members::Caller>>();
            let filters = matches!(route.limit, Some(Limit::Filtered));
            assert!(knows || !filters, "{} {}", route.method, route.path);
        }
    }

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
            .flat_map(|(prefix, routes)| routes.into_iter().map(move |route| row(prefix, &route)))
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
