//! Which requests a caller may make. `routes` has the role that each one needs.

use std::collections::HashMap;

use api_types::v2::Role;
use axum::http::Method;
use members::{Caller, Denied};

use crate::reach::Limit;
use crate::routes::{CLUSTER, Route};

/// The routes that take the values of credentials.
const CREDENTIALS: &str = "/fleet/v2/credentials";
const CREDENTIAL: &str = "/fleet/v2/credentials/{name}";
/// The route that runs a command, which can read the credentials of its unit.
const EXEC: &str = "/fleet/v2/units/{name}/exec";
/// The route for actions on volumes, which include the download of a backup.
const VOLUMES: &str = "/fleet/v2/volumes";

/// The only request that needs no certificate. Its join token is checked instead.
const JOIN: &str = "/fleet/v2/cluster/join";

/// The role that each request needs, by path.
#[derive(Default)]
pub(crate) struct AccessRules(HashMap<String, Vec<Rule>>);

/// Who may use one method of a path.
struct Rule {
    method: Method,
    role: Role,
    /// `None` closes the route to users who are limited to namespaces.
    limit: Option<Limit>,
}

impl AccessRules {
    /// Adds a route. `path` has the form that the router uses, such as `/fleet/v1/units/{name}`.
    pub(crate) fn add(&mut self, path: &str, route: &Route) {
        let rules = self.0.entry(path.to_owned()).or_default();
        rules.push(Rule {
            method: route.method.clone(),
            role: route.role,
            limit: route.limit,
        });
    }

    /// Checks whether a caller may make a request. `route` is the path as the router defines it;
    /// `None` if there is no such path.
    ///
    /// # Errors
    /// Describes what is missing.
    pub(crate) fn check(
        &self,
        caller: &Caller,
        method: &Method,
        route: Option<&str>,
    ) -> Result<(), Denied> {
        match caller {
            Caller::Local | Caller::Machine(_) => Ok(()),
            // a plain TCP socket may do everything except manage the cluster and transfer secrets
            Caller::Unencrypted => match route {
                Some(CLUSTER) if *method == Method::GET => Ok(()),
                Some(route) if route.starts_with(CLUSTER) => Err(Denied::Unencrypted),
                Some(CREDENTIAL | EXEC) => Err(Denied::Unencrypted),
                Some(CREDENTIALS | VOLUMES) if *method != Method::GET => Err(Denied::Unencrypted),
                _ => Ok(()),
            },
            Caller::Anonymous => match route {
                Some(JOIN) if *method == Method::POST => Ok(()),
                _ => Err(Denied::NoCertificate),
            },
            Caller::User { role, .. } => {
                let (needs, _) = self.rule(method, route);
                if *role >= needs {
                    Ok(())
                } else {
                    Err(Denied::Role { has: *role, needs })
                }
            }
        }
    }

    /// Returns the least role that may make a request, and how the route treats users who are
    /// limited to namespaces. A request without a rule needs only the role viewer.
    pub(crate) fn rule(&self, method: &Method, route: Option<&str>) -> (Role, Option<Limit>) {
        let rules = route.and_then(|route| self.0.get(route));
        let mut rules = rules.into_iter().flatten();
        if let Some(rule) = rules.find(|rule| rule.method == *method) {
            return (rule.role, rule.limit);
        }
        // an unknown path and the health probes reveal nothing of a namespace
        let is_open = matches!(route, None | Some("/livez" | "/readyz"));
        (Role::Viewer, is_open.then_some(Limit::Open))
    }
}

/// Checks whether a caller may see the web UI, and returns whether it offers actions. Each request that the
/// page makes for the caller is checked like any other.
///
/// # Errors
/// Describes what is missing.
pub(crate) fn check_page(caller: &Caller) -> Result<bool, Denied> {
    match caller {
        Caller::Local | Caller::Machine(_) | Caller::Unencrypted => Ok(true),
        Caller::User { role, .. } => Ok(*role >= Role::Operator),
        Caller::Anonymous => Err(Denied::NoCertificate),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes;

    fn user(role: Role) -> Caller {
        let name = "alice".to_owned();
        Caller::User {
            name,
            role,
            namespaces: Vec::new(),
        }
    }

    /// The callers that may make a request, one letter each.
    fn allowed(method: &Method, route: &str) -> String {
        let mut rules = AccessRules::default();
        for (prefix, routes) in routes::all() {
            for route in routes {
                rules.add(&format!("{prefix}{}", route.path), &route);
            }
        }
        let callers = [
            ('l', Caller::Local),
            ('u', Caller::Unencrypted),
            ('?', Caller::Anonymous),
            ('v', user(Role::Viewer)),
            ('o', user(Role::Operator)),
            ('a', user(Role::Admin)),
        ];
        let is_allowed = |caller: &Caller| rules.check(caller, method, Some(route)).is_ok();
        let allowed = callers.iter().filter(|(_, caller)| is_allowed(caller));
        allowed.map(|(letter, _)| letter).collect()
    }

    #[test]
    fn roles_decide_on_requests() {
        assert_eq!(allowed(&Method::GET, "/fleet/v1/units"), "luvoa");
        assert_eq!(allowed(&Method::PUT, "/fleet/v1/units/{name}"), "luoa");
        assert_eq!(allowed(&Method::DELETE, "/v1-alpha/units/{name}"), "luoa");
        assert_eq!(allowed(&Method::POST, "/fleet/v2/simulate"), "luvoa");
        assert_eq!(
            allowed(&Method::PUT, "/fleet/v2/machines/{id}/cordon"),
            "luoa"
        );
        assert_eq!(allowed(&Method::GET, "/fleet/v2/cluster"), "luvoa");
        assert_eq!(allowed(&Method::POST, "/fleet/v2/cluster/join"), "l?voa");
        assert_eq!(allowed(&Method::GET, "/fleet/v2/cluster/join"), "lvoa");
        assert_eq!(allowed(&Method::GET, "/fleet/v2/cluster/backup"), "la");
        assert_eq!(allowed(&Method::POST, "/fleet/v2/cluster/tokens"), "la");
        assert_eq!(allowed(&Method::GET, "/fleet/v2/credentials"), "luvoa");
        assert_eq!(allowed(&Method::PUT, CREDENTIAL), "loa");
        assert_eq!(allowed(&Method::PUT, CREDENTIALS), "loa");
        assert_eq!(allowed(&Method::POST, EXEC), "loa");
    }
}
