//! The paths and methods of the API, and what applies to every response.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use api_types::v2::Role;
use axum::Router;
use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{MethodRouter, any, get};
use members::Caller;
use model::condition::Subject;

use super::access::AccessRules;
use super::error::{ApiError, naming_etcd};
use super::judge::header::HeaderWarnings;
use super::routes::{self, CLUSTER, MONITORING, Route, SETS};
use super::{Api, health, metrics, reach, request_limits, unread_body, web_page};

/// The `Server` header of every response.
const SERVER: HeaderValue = HeaderValue::from_static(concat!("fleetd/", env!("CARGO_PKG_VERSION")));

type Routes = Router<Arc<Api>>;
type MethodRoutes = MethodRouter<Arc<Api>>;

/// Builds the router of the whole API.
pub(super) fn router(api: Arc<Api>) -> Router {
    let closing = api.closing.clone();
    let routes = routes(api);
    // axum adds the `Allow` header after a router's own layers: only an outer router can remove it
    Router::new()
        .nest_service("/fleet/ui", web_page::router(routes.clone(), closing))
        .fallback_service(routes)
        .layer(middleware::from_fn(crate::old_clients::refuse))
        .layer(middleware::map_response(remove_allow_header))
        .layer(middleware::map_request(unread_body::discard))
        .layer(middleware::from_fn(request_limits::refuse_excess))
}

/// Removes the `Allow` header, which lacks the methods that [`refuse`] answers.
async fn remove_allow_header(mut response: Response) -> Response {
    response.headers_mut().remove(header::ALLOW);
    response
}

pub(super) fn routes(api: Arc<Api>) -> Router {
    let mut access = AccessRules::default();
    let all = routes::all().into_iter();
    let router = all.fold(Router::new(), |router, (prefix, routes)| {
        add_routes(router, &mut access, prefix, routes)
    });
    router
        .route("/fleet/v1", refuse(StatusCode::METHOD_NOT_ALLOWED, ""))
        .route("/v1-alpha", refuse(StatusCode::METHOD_NOT_ALLOWED, ""))
        .route("/metrics", any(metrics::handler::get))
        .route("/livez", get(health::live))
        .route("/readyz", get(health::ready))
        .route("/", refuse(StatusCode::METHOD_NOT_ALLOWED, ""))
        .fallback(|| async { ApiError::not_found("") })
        .layer(middleware::from_fn(request_limits::limit))
        .layer(middleware::from_fn_with_state(
            (api.clone(), Arc::new(access)),
            handle,
        ))
        .with_state(api)
}

/// Adds routes to the router, and their roles to `access`.
fn add_routes(
    router: Routes,
    access: &mut AccessRules,
    prefix: &str,
    routes: Vec<Route>,
) -> Routes {
    let mut by_path: BTreeMap<&str, Vec<Route>> = BTreeMap::new();
    for route in routes {
        by_path.entry(route.path).or_default().push(route);
    }
    by_path.into_iter().fold(router, |router, (path, routes)| {
        let path = format!("{prefix}{path}");
        let mut methods = refuse_others(&path, &routes);
        for route in routes {
            access.add(&path, &route);
            methods = methods.merge(route.handler);
        }
        router.route(&path, methods)
    })
}

/// Refuses the methods that a path does not have, with the messages of fleet 1.0.
fn refuse_others(path: &str, routes: &[Route]) -> MethodRoutes {
    if path.ends_with("/discovery") {
        let message = "only HTTP GET supported against this resource";
        return refuse(StatusCode::BAD_REQUEST, message);
    }
    let methods: Vec<&str> = routes.iter().map(|route| route.method.as_str()).collect();
    let methods = match &methods[..] {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        methods => methods.concat(),
    };
    let message = format!("only {methods} supported against this resource");
    refuse(StatusCode::METHOD_NOT_ALLOWED, &message)
}

/// Refuses all methods, including HEAD, which axum would answer like GET.
fn refuse(status: StatusCode, message: &str) -> MethodRoutes {
    let error = ApiError::new(status, message);
    let handler = move || async move { error };
    MethodRouter::new().head(handler.clone()).fallback(handler)
}

/// Handles every request: checks the caller's access, refuses while the machine is not registered,
/// redirects to the clean form of its path, counts it, and sets the `Server` header.
async fn handle(
    State((api, access)): State<(Arc<Api>, Arc<AccessRules>)>,
    request: Request,
    next: Next,
) -> Response {
    let method = request.method().clone();
    let route = request.extensions().get::<MatchedPath>().cloned();
    let caller = request.extensions().get::<Caller>();
    let route_path = route.as_ref().map(MatchedPath::as_str);
    let checked = access.check(caller.unwrap_or(&Caller::Anonymous), &method, route_path);
    if let Err(denied) = checked {
        return ApiError::denied(&denied).into_response();
    }
    let (mut parts, body) = request.into_parts();
    let (role, limit) = access.rule(&method, route_path);
    if let Err(refusal) = reach::admit(&mut parts, limit).await {
        return refusal.into_response();
    }
    let warnings = HeaderWarnings::default();
    parts.extensions.insert(warnings.clone());
    let request = Request::from_parts(parts, body);
    let path = request.uri().path();
    // the paths below `CLUSTER` describe and repair a cluster that has no leader
    let is_always_served = MONITORING.contains(&path) || path.starts_with(CLUSTER);
    // "not connected" keeps the message of fleet 1.0, which blames etcd, except in API v2 with the
    // embedded store
    let may_name_etcd = api.registry.is_external() || !path.starts_with("/fleet/v2/");
    let reword = |response| {
        if may_name_etcd {
            naming_etcd(response)
        } else {
            response
        }
    };
    if !is_always_served && !(api.is_connected)() {
        return reword(ApiError::not_connected().into_response());
    }
    if let Some(refusal) = refuse_without_disk(&api, &method, path, role) {
        return refusal.into_response();
    }
    let started = Instant::now();
    let mut response = if let Some(location) = clean_location(&request) {
        redirect(&location)
    } else if has_escaped_slash(&request) {
        // without a message, a client of API v2 would conclude that the server lacks the route
        let message = if path.starts_with("/fleet/v2/") {
            "a name cannot contain a slash"
        } else {
            ""
        };
        ApiError::not_found(message).into_response()
    } else {
        reword(next.run(request).await)
    };
    let route = route.as_ref().map_or("other", MatchedPath::as_str);
    api.request_metrics
        .count(&method, route, response.status(), started.elapsed());
    if response.status().is_success() {
        warnings.add_to(response.headers_mut());
    }
    response.headers_mut().insert(header::SERVER, SERVER);
    response
}

/// Refuses a request that may change the records while the store runs from memory: a reboot would
/// lose the change. `role` is the least role for the request.
fn refuse_without_disk(api: &Api, method: &Method, path: &str, role: Role) -> Option<ApiError> {
    let only_reads = method.is_safe() || (role == Role::Viewer && !path.starts_with(CLUSTER));
    let runs_command = path.ends_with("/exec") && path.starts_with("/fleet/v2/units/");
    if only_reads || runs_command {
        return None;
    }
    let condition = api.registry.own_conditions().get(&Subject::StoreDisk)?;
    Some(ApiError::new(
        StatusCode::INSUFFICIENT_STORAGE,
        condition.reason,
    ))
}

/// Whether a name in the path contains `%2F`. fleet 1.0 treats that as a separator, and so finds no
/// resource. Only the name of a set may contain a slash.
fn has_escaped_slash(request: &Request) -> bool {
    let path = request.uri().path();
    !path.starts_with(SETS) && path.to_ascii_lowercase().contains("%2f")
}

/// Returns the location without `//`, `.` and `..` if the request's path has any of them.
fn clean_location(request: &Request) -> Option<String> {
    let path = request.uri().path();
    if request.method() == Method::CONNECT || !path.starts_with('/') {
        return None;
    }
    let mut segments: Vec<&str> = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    let mut location = format!("/{}", segments.join("/"));
    if path.ends_with('/') && !segments.is_empty() {
        location.push('/');
    }
    if location == path {
        return None;
    }
    if let Some(query) = request.uri().query() {
        location = format!("{location}?{query}");
    }
    Some(location)
}

/// A permanent redirect with the same page as in fleet 1.0.
fn redirect(location: &str) -> Response {
    let escaped = location.replace('&', "&amp;").replace('"', "&#34;");
    let page = Html(format!("<a href=\"{escaped}\">Moved Permanently</a>.\n\n"));
    let headers = [(header::LOCATION, location.to_owned())];
    (StatusCode::MOVED_PERMANENTLY, headers, page).into_response()
}
