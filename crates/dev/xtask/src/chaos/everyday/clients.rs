//! The clients outside of the machines, and what their log says.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use integration::Lab;

use super::application::{query_postgres, query_redis};
use super::harm::{Harm, Service};
use crate::bench::script::Script;

/// The most that a client sends to each service.
pub(super) const REQUESTS_PER_SECOND: usize = 20;

/// A line of the log.
struct Request {
    service: Service,
    is_ok: bool,
    /// The time of the outcome, since the epoch.
    time: Duration,
    number: u64,
}

pub(super) struct Clients {
    _script: Script,
    log: File,
    incomplete_line: String,
    /// The requests since the last call of [`account`](Self::account).
    requests: Vec<Request>,
    /// The last success of each service before `requests`.
    last_success: BTreeMap<Service, Duration>,
    /// The confirmed writes before `requests`, except those that were counted as lost.
    confirmed: BTreeMap<Service, BTreeSet<u64>>,
}

pub(super) fn log_file(lab: &Lab) -> PathBuf {
    lab.folder().join("clients")
}

impl Clients {
    pub(super) fn start(lab: &Lab) -> Result<Clients> {
        let addresses = Vec::from_iter(lab.machines().iter().map(|it| it.address().to_string()));
        let rate = REQUESTS_PER_SECOND.to_string();
        let arguments = Vec::from_iter([&rate].into_iter().chain(&addresses).map(String::as_str));
        let output = File::create(log_file(lab))?.into();
        Ok(Clients {
            _script: Script::start(lab, include_str!("client.py"), &arguments, output)?,
            log: File::open(log_file(lab))?,
            incomplete_line: String::new(),
            requests: Vec::new(),
            last_success: BTreeMap::new(),
            confirmed: BTreeMap::new(),
        })
    }

    fn read_log(&mut self) -> Result<()> {
        self.log.read_to_string(&mut self.incomplete_line)?;
        let end = self.incomplete_line.rfind('\n').map_or(0, |it| it + 1);
        for line in String::from_iter(self.incomplete_line.drain(..end)).lines() {
            let request = parse(line).with_context(|| format!("malformed line {line:?}"))?;
            self.requests.push(request);
        }
        Ok(())
    }

    /// Fails unless each service has answered since a time, and no request has failed.
    pub(super) fn ensure_served_since(&mut self, since: Duration) -> Result<()> {
        self.read_log()?;
        for service in Service::ALL {
            let recent = self
                .requests
                .iter()
                .filter(|it| it.service == service && it.time >= since);
            match recent.map(|it| it.is_ok).min() {
                None => bail!("{service} does not answer"),
                Some(false) => bail!("requests to {service} fail"),
                Some(true) => {}
            }
        }
        Ok(())
    }

    /// Adds the failed requests, the pauses and the lost writes since the last call.
    pub(super) fn account(&mut self, lab: &Lab, harm: &mut Harm) -> Result<()> {
        self.read_log()?;
        for request in self.requests.drain(..) {
            let figures = harm.of(request.service);
            if !request.is_ok {
                figures.failed += 1;
                continue;
            }
            if let Some(previous) = self.last_success.insert(request.service, request.time) {
                figures.pause = figures.pause.max(request.time.saturating_sub(previous));
            }
            if !Service::SITES.contains(&request.service) {
                let confirmed = self.confirmed.entry(request.service).or_default();
                confirmed.insert(request.number);
            }
        }
        // the databases are asked after the log was read, so they must have all of its writes
        for (service, rows) in [
            (
                Service::Postgres,
                query_postgres(lab, "SELECT number FROM writes")?,
            ),
            (Service::Redis, query_redis(lab, "SMEMBERS writes")?),
        ] {
            let stored = rows
                .lines()
                .map(str::parse)
                .collect::<Result<BTreeSet<u64>, _>>();
            let stored = stored.with_context(|| format!("reading the writes of {service}"))?;
            let confirmed = self.confirmed.entry(service).or_default();
            harm.of(service).lost += confirmed.difference(&stored).count();
            confirmed.retain(|number| stored.contains(number));
        }
        Ok(())
    }
}

fn parse(line: &str) -> Option<Request> {
    let mut words = line.split(' ');
    let name = words.next()?;
    Some(Request {
        service: Service::ALL.into_iter().find(|it| it.to_string() == name)?,
        is_ok: words.next()? == "ok",
        time: Duration::try_from_secs_f64(words.next()?.parse().ok()?).ok()?,
        number: words.next()?.parse().ok()?,
    })
}
