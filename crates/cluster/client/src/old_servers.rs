//! Refuses a fleetd that is older than the previous release, by the `Server` header of its responses.
//!
//! Such a server could ignore a part of a request. So a client sends no change before it has seen a
//! response.

use std::fmt::Display;

use hyper::header::SERVER;
use hyper::{Method, Response};
use model::TooOld;

/// The requests that show the server's release. The first needs no store, so that it delays no repair
/// of a cluster. The second is needed only for version 1.0.
const PROBES: [&str; 2] = ["/fleet/v1/discovery", "/fleet/v2/lost-machines"];

/// These requests work with any release, because they show which machines must be upgraded.
const LISTS_OF_MACHINES: [&str; 3] = [
    "/fleet/v1/machines",
    "/fleet/v2/machines",
    "/fleet/v2/cluster",
];

/// The only request of a machine without a certificate whose response has the header.
const JOIN: &str = "/fleet/v2/cluster/join";

/// The requests that must show the server's release before this one is sent. They have no body, and
/// change nothing.
pub(crate) fn probes(method: &Method, path: &str) -> Vec<(Method, &'static str)> {
    match (method, path) {
        (&Method::GET, _) => Vec::new(),
        (_, JOIN) => vec![(Method::POST, JOIN)],
        _ => PROBES.map(|path| (Method::GET, path)).to_vec(),
    }
}

/// Checks the response to a request for `path`. Returns whether it shows that the server is recent
/// enough, or does not tell its release.
pub(crate) fn check<B>(
    endpoint: impl Display,
    path: &str,
    response: &Response<B>,
) -> Result<bool, TooOld> {
    let header = response.headers().get(SERVER);
    let version = header.and_then(|it| it.to_str().ok()?.strip_prefix("fleetd/"));
    let version = version.unwrap_or_default();
    let Err(refusal) = TooOld::check_machine(format_args!("the server at {endpoint}"), version)
    else {
        return Ok(true);
    };
    // fleet has the same header as Flotilla 1.0.0, but fails all requests of API v2
    let has_v2 = is_v2(path) && response.status().is_success();
    let may_be_fleet = (version.starts_with("0.") || version.starts_with("1.0.")) && !has_v2;
    let route = path.split('?').next().unwrap_or_default();
    if may_be_fleet || LISTS_OF_MACHINES.contains(&route) {
        return Ok(false);
    }
    Err(refusal)
}

fn is_v2(path: &str) -> bool {
    path.starts_with("/fleet/v2/")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn verdict(server: &str, path: &str, status: u16) -> Option<bool> {
        let response = Response::builder().status(status).header(SERVER, server);
        check("m1", path, &response.body(()).unwrap()).ok()
    }

    #[test]
    fn an_old_server_is_refused() {
        assert_eq!(verdict("fleetd/1.6.0", "/fleet/v1/units/a", 200), None);
        assert_eq!(verdict("fleetd/1.6.0", JOIN, 400), None);
        assert_eq!(verdict("fleetd/1.6.0", "/fleet/v2/units", 200), None);
        assert_eq!(verdict("fleetd/1.3.0", PROBES[0], 200), None);
        assert_eq!(verdict("fleetd/1.0.0", PROBES[1], 200), None);
        for server in ["fleetd/1.7.0", "fleetd/3.0.0", "nginx/1.2.0"] {
            assert_eq!(verdict(server, "/fleet/v2/units", 200), Some(true));
        }
    }

    #[test]
    fn an_old_server_still_lists_its_machines() {
        for path in [
            "/fleet/v2/machines",
            "/fleet/v2/cluster?diagnose=now",
            "/fleet/v1/machines?limit=1000",
        ] {
            assert_eq!(verdict("fleetd/1.6.0", path, 200), Some(false), "{path}");
        }
    }

    #[test]
    fn fleet_1_0_is_not_refused() {
        assert_eq!(verdict("fleetd/1.0.0", PROBES[0], 200), Some(false));
        assert_eq!(verdict("fleetd/1.0.0", "/fleet/v2/units", 404), Some(false));
        assert_eq!(verdict("fleetd/1.0.0", "/fleet/v1/units", 200), Some(false));
    }

    #[test]
    fn changes_wait_for_the_release_of_the_server() {
        assert_eq!(probes(&Method::GET, "/fleet/v2/units"), []);
        assert_eq!(probes(&Method::PUT, "/fleet/v2/units").len(), 2);
        assert_eq!(probes(&Method::DELETE, "/fleet/v1/units/a").len(), 2);
        assert_eq!(probes(&Method::POST, JOIN), [(Method::POST, JOIN)]);
    }
}
