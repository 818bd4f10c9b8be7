//! The log from which the requests of each domain are counted: Caddy's settings, and its lines.
//!
//! Caddy's own metrics cannot tell that. Caddy 2.6 has no label for the host, and 2.11 keeps a series
//! for each host name that a client invents over HTTPS. So Caddy appends a short line for each request
//! to a file in memory, and limits its size. No request waits for the reader.
//!
//! Under heavy load, Caddy writes only a sample of the lines. That bounds the work of both programs.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use api_types::v2::RequestCounts;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Sites;
use crate::server_errors::Recent;
use crate::visit::is_redirect;

/// The name of the file, in the home directory of Caddy.
pub const FILE: &str = "requests.log";

/// At this size, Caddy begins a new file. It keeps one earlier file.
pub const MAX_MEBIBYTES: u64 = 4;

/// In each second, Caddy writes this many lines of each level, and then one line for each
/// [`SAMPLE`] requests. A prime does not fall into step with the requests of a page.
const EXACT: u64 = 1000;
const SAMPLE: u64 = 19;

const SLOW: Duration = Duration::from_secs(1);

/// The fields of an access log that the counts do not need.
const UNUSED: [&str; 10] = [
    "request>remote_ip",
    "request>remote_port",
    "request>client_ip",
    "request>proto",
    "request>method",
    "request>headers",
    "request>tls",
    "bytes_read",
    "size",
    "resp_headers",
];

/// The `user_id` of a request that stays open by design. In access logs, it means "no user".
const STREAM: &str = "-";

/// A server's route that marks WebSockets and event streams. Caddy 2.6 logs the status 0 for a WebSocket,
/// as for a visitor who gives up. It can log only all headers or none, and no field of our own.
pub(crate) fn mark_streams() -> Value {
    json!({
        "match": [{"header": {"Upgrade": ["*"]}}, {"header": {"Accept": ["text/event-stream"]}}],
        "handle": [{"handler": "map", "destinations": ["{http.auth.user.id}"], "defaults": [STREAM]}],
    })
}

/// The entry in Caddy's `logs`.
pub(crate) fn configuration(sites: &Sites) -> Value {
    let delete = json!({"filter": "delete"});
    let mut fields = BTreeMap::from(UNUSED.map(|field| (field, delete.clone())));
    // only the path tells two domains of one host name apart, and a query may be secret
    let has_paths = sites.paths().any(|path| !path.prefix.is_empty());
    let without_query = json!({"filter": "regexp", "regexp": r"\?.*", "value": ""});
    fields.insert(
        "request>uri",
        if has_paths { without_query } else { delete },
    );
    // keep the mark of a stream, and no name of a user
    let without_name = json!({"filter": "regexp", "regexp": "..+", "value": ""});
    fields.insert("user_id", without_name);
    json!({
        "include": ["http.log.access"],
        "sampling": {"first": EXACT, "thereafter": SAMPLE},
        "writer": {
            "output": "file",
            // a check of the configuration opens the file too, and has another home
            "filename": format!("{{env.HOME}}/{FILE}"),
            "roll_size_mb": MAX_MEBIBYTES,
            "roll_keep": 1,
            "roll_gzip": false,
        },
        "encoder": {"format": "filter", "fields": fields, "wrap": {
            "format": "json",
            "message_key": "",
            "name_key": "",
            "time_format": "unix_nano",
            "duration_format": "nano",
        }},
    })
}

/// A line as Caddy writes it. Times are in nanoseconds.
#[derive(Deserialize)]
struct Line<'a> {
    level: &'a str,
    ts: u64,
    #[serde(borrow)]
    request: Target<'a>,
    duration: u64,
    status: u16,
    #[serde(borrow, default)]
    user_id: Cow<'a, str>,
}

/// What a client has asked for, in its own spelling.
#[derive(Deserialize)]
pub(crate) struct Target<'a> {
    #[serde(borrow)]
    pub(crate) host: Cow<'a, str>,
    #[serde(borrow, default)]
    pub(crate) uri: Cow<'a, str>,
}

/// The requests for which a line stands.
pub(crate) struct Entry<'a> {
    /// When the response ended, since the Unix epoch.
    pub(crate) time: Duration,
    pub(crate) target: Target<'a>,
    pub(crate) counts: RequestCounts,
    pub(crate) recent: Recent,
}

/// Reads the lines in their order, and follows Caddy's sampling of the levels `info` and `error`.
#[derive(Default)]
pub(crate) struct Reader([Second; 2]);

/// A period of Caddy's sampling. It begins with the first line after the previous one.
#[derive(Default)]
struct Second {
    start: Duration,
    lines: u64,
}

impl Reader {
    /// Returns none for a malformed line.
    pub(crate) fn read<'a>(&mut self, line: &'a [u8]) -> Option<Entry<'a>> {
        let line: Line<'_> = serde_json::from_slice(line).ok()?;
        let time = Duration::from_nanos(line.ts);
        let second = &mut self.0[usize::from(line.level == "error")];
        if time.abs_diff(second.start) >= Duration::from_secs(1) {
            *second = Second {
                start: time,
                lines: 0,
            };
        }
        second.lines += 1;
        let requests = if second.lines > EXACT { SAMPLE } else { 1 };
        let is_stream = line.status == 101 || line.user_id == STREAM;
        let is_slow = !is_stream && Duration::from_nanos(line.duration) > SLOW;
        let has_client_left = matches!(line.status, 0 | 499);
        let counts = RequestCounts {
            requests,
            server_errors: requests * u64::from(line.status >= 500),
            slow: requests * u64::from(is_slow),
        };
        Some(Entry {
            time,
            target: line.request,
            counts,
            recent: Recent {
                requests,
                server_errors: counts.server_errors,
                abandoned: requests * u64::from(is_slow && has_client_left),
                redirects: requests * u64::from(is_redirect(line.status)),
                failed_visits: 0,
            },
        })
    }
}
