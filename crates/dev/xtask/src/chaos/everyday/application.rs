//! The application. Both sides run the same unit files: systemd ignores `[X-Fleet]`.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use integration::{Lab, Machine};

pub(super) const CONTAINER: &str = "box.service";
pub(super) const POSTGRES: &str = "postgres.service";
pub(super) const REDIS: &str = "redis.service";
pub(super) const SITE: [&str; 3] = ["web@1.service", "web@2.service", "web@3.service"];

/// The units that run all the time.
pub(super) const SERVICES: [&str; 6] = [CONTAINER, POSTGRES, REDIS, SITE[0], SITE[1], SITE[2]];

/// The names and contents of the unit files.
pub(super) const UNIT_FILES: [(&str, &str); 6] = [
    (CONTAINER, include_str!("application/box.service")),
    ("web@.service", include_str!("application/web@.service")),
    (POSTGRES, include_str!("application/postgres.service")),
    (REDIS, include_str!("application/redis.service")),
    ("tick.service", include_str!("application/tick.service")),
    ("tick.timer", include_str!("application/tick.timer")),
];

pub(super) const SITE_PROGRAM: &str = include_str!("application/site.py");
pub(super) const POSTGRES_PROGRAM: &str = include_str!("application/postgres.sh");

/// The site's file `version` at the beginning.
pub(super) const FIRST_VERSION: &str = "0";

/// The unit of another application, which never starts.
pub(super) const FAILING_UNIT: &str = "[Service]\nType=notify\nExecStart=/bin/false\n";

/// The number of keys in Redis. They take about 200 MB of memory, and more than a second to save.
const REDIS_KEYS: &str = "2000000";

/// The machine on which systemd runs a service.
pub(super) fn machine_of<'a>(lab: &'a Lab, service: &str) -> Result<&'a Machine> {
    let runs = |machine: &&Machine| {
        machine
            .property(service, "ActiveState")
            .is_ok_and(|state| state == "active")
    };
    let machine = lab.machines().iter().find(runs);
    machine.with_context(|| format!("no machine runs {service}"))
}

/// Runs a statement on the machine of PostgreSQL, and returns its rows.
pub(super) fn query_postgres(lab: &Lab, statement: &str) -> Result<String> {
    let psql =
        "timeout 60 psql --host=127.0.0.1 --port=15432 --username=postgres -XqAtc".split(' ');
    machine_of(lab, POSTGRES)?.read(psql.chain([statement]))
}

/// Runs a command on the machine of Redis, and returns its answer.
pub(super) fn query_redis(lab: &Lab, command: &str) -> Result<String> {
    let line = format!("timeout 120 redis-cli -e {command}");
    machine_of(lab, REDIS)?.read(line.split(' '))
}

/// Creates the clients' table, and fills Redis. Returns the time that Redis needs to save.
pub(super) fn fill_databases(lab: &Lab) -> Result<Duration> {
    query_postgres(lab, "CREATE TABLE writes (number bigint PRIMARY KEY)")?;
    query_redis(lab, &format!("DEBUG POPULATE {REDIS_KEYS}"))?;
    let start = Instant::now();
    let answer = query_redis(lab, "SAVE")?;
    ensure!(answer == "OK", "Redis has not saved: {answer}");
    Ok(start.elapsed())
}

/// When the timer's job has run last, as the time since the epoch.
pub(super) fn last_tick(lab: &Lab) -> Result<Duration> {
    let machine = lab.machines().first().context("the lab is empty")?;
    let file = machine.shared_storage().join("tick").metadata();
    let time = file.context("the timer has never run")?.modified()?;
    Ok(time.duration_since(std::time::UNIX_EPOCH)?)
}
