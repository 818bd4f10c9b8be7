//! How a machine finds out whether a service answers: `HealthCheck=` and its options.

use std::collections::BTreeMap;
use std::time::Duration;

use http::Uri;
use unitfile::UnitType;

use super::RequirementsError;
use super::options::{HEALTH_CHECK, NAME_CHECK, SECTION, typed};
use super::port::{AutoPorts, port_variable};
use super::section::Section;
use super::spelling::{self, standard_spelling};
use crate::kind::is_job;

const EXPECTED: &str = "http://HOST[:PORT][/PATH], https://..., tcp://HOST:PORT or a command";
const EXPECTED_NAME: &str =
    "a name of lower-case letters, digits and single hyphens, and then a URL or a command";
const EXPECTED_PORT: &str = "a URL without variables, apart from $PORT_NAME with Port=name:auto";
const EXPECTED_COMMAND: &str =
    "one command, without a prefix such as + or -; use /bin/sh -c '...' for several";

/// The health check of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthCheck {
    /// `HealthCheck=`: what is tried.
    pub probe: Probe,
    /// `HealthCheckMaxStatus=`: an HTTP check passes with a status from 200 to this.
    pub max_status: u16,
    /// `HealthCheckIntervalSec=`: the time from one check to the next.
    pub interval: Duration,
    /// `HealthCheckTimeoutSec=`: a check that takes longer has failed.
    pub timeout: Duration,
    /// `HealthCheckFailures=`: the unit is unhealthy after this many failures in a row.
    pub failures: u32,
    /// `HealthCheckStartSec=`: how long after its start the unit may take to pass its first check.
    pub start_period: Duration,
    /// `HealthCheckAction=`: what becomes of an unhealthy unit.
    pub action: HealthAction,
    /// `NameCheck=`: further DNS names, without a namespace, each with its probe. With
    /// `NameCheck=db http://localhost:8008/primary`, `db` leads only to instances that pass it.
    pub names: BTreeMap<String, Probe>,
}

/// One attempt to reach a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Probe {
    /// A `GET` request must have a status up to [`HealthCheck::max_status`].
    Http {
        /// The server.
        address: ProbeAddress,
        /// The path, with the query.
        path: String,
        /// Whether the server speaks TLS.
        is_tls: bool,
    },
    /// A connection must be accepted.
    Tcp(ProbeAddress),
    /// A command must exit with 0. It has the syntax of `ExecStart=`, with unexpanded specifiers.
    Command(String),
    /// A container of the unit must be running. No option has this probe; see
    /// [`HealthCheck::of_detached_container`].
    Container,
}

/// Where a probe connects to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeAddress {
    /// A name or an IP address, without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// Host and port as the option has them.
    pub authority: String,
    /// `HealthCheckHost=`: the request looks like that of a visitor of this site.
    pub site: Option<String>,
    /// The name of the `Port=NAME:auto` whose variable stands for the port. The port is 0 until
    /// [`HealthCheck::with_ports`] sets it.
    pub auto_port: Option<String>,
}

/// What becomes of an unhealthy unit, apart from leaving the endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HealthAction {
    /// Its machine restarts it, and its failures count for `RescheduleAfter=`.
    Restart,
    /// It keeps running.
    Report,
}

impl HealthCheck {
    /// The default of `HealthCheckStartSec=`.
    pub const DEFAULT_START_PERIOD: Duration = Duration::from_secs(90);

    /// The check of a unit that stays active after it has started a detached container, and has no
    /// `HealthCheck=`. It restarts nothing, as systemd would not.
    pub fn of_detached_container() -> HealthCheck {
        HealthCheck {
            probe: Probe::Container,
            max_status: 0,
            interval: Duration::from_secs(3),
            timeout: Duration::from_secs(3),
            failures: 1,
            start_period: Duration::from_secs(3),
            action: HealthAction::Report,
            names: BTreeMap::new(),
        }
    }

    /// Whether a success shows that a program listens on this port.
    pub fn tries_port(&self, port: u16) -> bool {
        match &self.probe {
            Probe::Http { address, .. } | Probe::Tcp(address) => address.port == port,
            Probe::Command(_) | Probe::Container => false,
        }
    }

    /// Returns the check of a copy whose machine has chosen these ports.
    #[must_use]
    pub fn with_ports(&self, chosen: &AutoPorts) -> HealthCheck {
        let mut check = self.clone();
        for probe in check.names.values_mut().chain([&mut check.probe]) {
            if let Probe::Http { address, .. } | Probe::Tcp(address) = probe
                && let Some(port) = address.auto_port.as_ref().and_then(|it| chosen.get(it))
            {
                address.port = *port;
                address.authority += &format!(":{port}");
            }
        }
        check
    }

    /// Reads the options, and ignores invalid values. An empty `HealthCheck=` removes the check.
    pub(super) fn from_section(section: &Section<'_>) -> Option<HealthCheck> {
        let line = probe_line(section).filter(|_| keeps_running(section))?;
        let mut probe = parse_probe(section, &line).ok()?;
        if let Probe::Http { address, .. } = &mut probe {
            address.site = section.written(typed::HEALTH_CHECK_HOST);
        }
        Some(HealthCheck {
            probe,
            names: name_lines(section)
                .into_iter()
                .flat_map(|line| parse_name_check(section, line))
                .collect(),
            max_status: section.get(typed::HEALTH_CHECK_MAX_STATUS)?,
            interval: section.get(typed::HEALTH_CHECK_INTERVAL)?,
            timeout: section.get(typed::HEALTH_CHECK_TIMEOUT)?,
            failures: section.get(typed::HEALTH_CHECK_FAILURES)?,
            start_period: section.get(typed::HEALTH_CHECK_START)?,
            // the value is true for `report`
            action: if section.get(typed::HEALTH_CHECK_ACTION)? {
                HealthAction::Report
            } else {
                HealthAction::Restart
            },
        })
    }
}

/// Validates the `HealthCheck=` of a unit that is no template.
pub(super) fn validate(section: &Section<'_>) -> Result<(), RequirementsError> {
    if let Some(line) = &probe_line(section) {
        if !keeps_running(section) {
            return Err(RequirementsError::NotService(HEALTH_CHECK));
        }
        parse_probe(section, line).map_err(|expected| RequirementsError::Value {
            option: HEALTH_CHECK,
            value: section.expand(line),
            expected,
        })?;
    }
    for line in name_lines(section) {
        if probe_line(section).is_none() {
            return Err(RequirementsError::Needs(NAME_CHECK, "a HealthCheck="));
        }
        parse_name_check(section, line).map_err(|expected| RequirementsError::Value {
            option: NAME_CHECK,
            value: section.expand(line),
            expected,
        })?;
    }
    Ok(())
}

/// The values of `NameCheck=` after the last empty one.
fn name_lines<'a>(section: &Section<'a>) -> Vec<&'a str> {
    let lines = Vec::from_iter(section.file.values(SECTION, NAME_CHECK).map(str::trim));
    lines
        .rsplit(|line| line.is_empty())
        .next()
        .unwrap_or_default()
        .to_vec()
}

fn parse_name_check(section: &Section<'_>, line: &str) -> Result<(String, Probe), &'static str> {
    let (name, probe) = line.split_once(char::is_whitespace).ok_or(EXPECTED_NAME)?;
    if !crate::names::is_further_name(name) {
        return Err(EXPECTED_NAME);
    }
    let probe = parse_probe(section, &standard_spelling(HEALTH_CHECK, probe))?;
    Ok((name.to_owned(), probe))
}

fn probe_line(section: &Section<'_>) -> Option<String> {
    let line = standard_spelling(
        HEALTH_CHECK,
        section.file.values(SECTION, HEALTH_CHECK).last()?,
    );
    (!line.is_empty()).then_some(line)
}

/// Whether the unit is a service that stays active. A job with `RemainAfterExit=` does, as one that runs
/// `docker compose up -d`.
fn keeps_running(section: &Section<'_>) -> bool {
    let (unit, file) = (section.unit, section.file);
    unit.is_none_or(|unit| unit.unit_type() == UnitType::Service)
        && (!is_job(file) || file.is_enabled("Service", "RemainAfterExit"))
}

/// Parses a URL or a command. The error says what was expected.
fn parse_probe(section: &Section<'_>, line: &str) -> Result<Probe, &'static str> {
    let mut words = line.split_whitespace();
    let first = words.next().unwrap_or_default();
    if first.contains("://") {
        // expand the specifiers, and turn `%%` into a literal `%`
        let parts = Vec::from_iter(line.split("%%").map(|part| section.expand(part)));
        let url = parts.join("%");
        let (url, auto_port) = split_auto_port(section, &url)?;
        return parse_url(&url, auto_port.as_deref()).ok_or_else(|| {
            spelling::expected(HEALTH_CHECK, &url).unwrap_or_else(|| expected_of_url(&url))
        });
    }
    let program = first.trim_matches(['"', '\'']);
    if program.starts_with(['+', '!', '-', '@', ':', '|']) || words.any(|word| word == ";") {
        return Err(EXPECTED_COMMAND);
    }
    // `localhost:8080/health` is an address without its scheme, and no program
    let is_name = |char: char| char.is_ascii_alphanumeric() || "._+-".contains(char);
    if program.starts_with(['/', '%']) || (!program.is_empty() && program.chars().all(is_name)) {
        Ok(Probe::Command(line.to_owned()))
    } else {
        Err(EXPECTED)
    }
}

/// Returns what was expected instead of an invalid URL, with advice for passwords, variables and
/// specifiers.
fn expected_of_url(url: &str) -> &'static str {
    let authority = url.split('/').nth(2).unwrap_or_default();
    if authority.contains('@') {
        "a URL without a password, which every viewer could read; use a command with a credential"
    } else if url.contains("${") || authority.contains('$') {
        "a URL without variables; write the value, or use a command such as curl -f URL"
    } else if authority.contains('%') {
        "a URL whose only specifiers are %i, %n, %N and %p; localhost is the unit's machine"
    } else {
        EXPECTED
    }
}

/// Takes a variable out of the place of the port: `http://localhost:$PORT_HTTP/health`. Also returns the
/// name of its port.
fn split_auto_port(
    section: &Section<'_>,
    url: &str,
) -> Result<(String, Option<String>), &'static str> {
    let (before, rest) = url.split_once(":$").unwrap_or((url, ""));
    let is_in_path = before.matches('/').count() > 2;
    if rest.is_empty() || is_in_path {
        return Ok((url.to_owned(), None));
    }
    let (variable, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let mut names = section.auto_ports().into_iter();
    let name = names.find(|name| port_variable(name) == variable.trim_matches(['{', '}']));
    Ok((format!("{before}{path}"), Some(name.ok_or(EXPECTED_PORT)?)))
}

/// Parses an `http`, `https` or `tcp` URL. `auto_port` is the name that `split_auto_port` has
/// returned; the URL must then have no port of its own.
fn parse_url(text: &str, auto_port: Option<&str>) -> Option<Probe> {
    let uri: Uri = text.parse().ok()?;
    let authority = uri.authority()?;
    let host = authority.host();
    // this also refuses a user and password, which every viewer could read
    let port = match authority.as_str().strip_prefix(host)? {
        "" => None,
        _ if auto_port.is_some() => return None,
        port => Some(port.strip_prefix(':')?.parse::<u16>().ok()?),
    };
    let address = |default: Option<u16>| {
        Some(ProbeAddress {
            host: Some(host.trim_matches(['[', ']']).to_owned()).filter(|it| !it.is_empty())?,
            port: match auto_port {
                Some(_) => 0,
                None => port.or(default).filter(|port| *port != 0)?,
            },
            auto_port: auto_port.map(str::to_owned),
            authority: authority.to_string(),
            site: None,
        })
    };
    let path = match uri.query() {
        Some(query) => format!("{}?{query}", uri.path()),
        None => uri.path().to_owned(),
    };
    let (default_port, is_tls) = match uri.scheme_str()? {
        "http" => (80, false),
        "https" => (443, true),
        "tcp" if path == "/" => return address(None).map(Probe::Tcp),
        _ => return None,
    };
    Some(Probe::Http {
        address: address(Some(default_port))?,
        path,
        is_tls,
    })
}
