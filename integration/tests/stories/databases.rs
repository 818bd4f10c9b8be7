//! The databases that `convert` adds, as `docs/guides/postgres-maintenance.md` describes.

mod independence;
mod lifetime;
mod restores;

use std::process::Output;

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, Machine};

use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{edit, ensure_failed_with, run_story, shell, stderr_of};

/// An application with one process, and a table `people`.
struct Application<'a> {
    cluster: &'a Cluster,
    name: &'static str,
}

impl<'a> Application<'a> {
    /// Writes the project, and converts it with this fleetctl and these options.
    fn convert(cluster: &'a Cluster, name: &'static str, line: &str) -> Result<Self> {
        cluster.write_unit(&format!("{name}/Procfile"), "worker: sleep infinity\n")?;
        shell(cluster, "m1", &format!("cd /root/units/{name}; {line}"))?;
        Ok(Application { cluster, name })
    }

    fn deploy(cluster: &'a Cluster, name: &'static str, option: &str) -> Result<Self> {
        let application = Self::convert(cluster, name, &format!("fleetctl convert . {option}"))?;
        application.apply_and_fill().map(|()| application)
    }

    fn apply_and_fill(&self) -> Result<()> {
        self.apply()?;
        self.sql("CREATE TABLE people (id serial, name text); INSERT INTO people VALUES (0, 'Ada')")
            .map(drop)
    }

    /// The path of a file in its directory of units.
    fn file(&self, file: &str) -> String {
        format!("{0}/deploy/{0}/{file}", self.name)
    }

    fn try_apply(&self) -> Result<Output> {
        self.cluster
            .try_fleetctl(&format!("apply {}", self.file("")))
    }

    fn apply(&self) -> Result<()> {
        let applied = self.cluster.fleetctl(&format!("apply {}", self.file("")));
        applied.map(drop)
    }

    /// Runs a command in the unit of the database.
    fn exec(&self, line: &str) -> Result<String> {
        let output = (self.cluster).fleetctl(&format!("exec {}-db {line}", self.name))?;
        Ok(output.trim().to_owned())
    }

    fn sql(&self, statement: &str) -> Result<String> {
        self.exec(&format!("psql -XqAtc \"{statement}\""))
    }

    fn admin(&self, database: &str, statement: &str) -> Result<String> {
        self.exec(&format!("admin -XqAtc \"{statement}\" {database}"))
    }

    fn ensure_refused(&self, statement: &str) -> Result<()> {
        let outcome = self.sql(statement).map_err(|error| error.to_string());
        let reasons = ["permission denied", "must be superuser"];
        let is_refused = |text: &String| reasons.iter().any(|it| text.contains(it));
        ensure!(outcome.as_ref().is_err_and(is_refused), "{outcome:?}");
        Ok(())
    }

    /// Waits until the database has these people, and this major version.
    fn wait_for_people(&self, names: &str, version: u16) -> Result<()> {
        let query = "SELECT array_agg(name ORDER BY name), version() FROM people";
        let expected = format!("{{{names}}}|PostgreSQL {version}.");
        wait_for_text(&[&expected], || self.sql(query)).map(drop)
    }

    /// Waits until Patroni has both standbys, and moves the primary to a machine.
    fn lead_from(&self, machine: &str) -> Result<&'a Machine> {
        let (cluster, members) = (self.cluster, format!("resolve {}-pg", self.name));
        wait_for_output(cluster, &members, "3 of 3 ready")?;
        cluster.fleetctl(&format!("move {}-db {machine}", self.name))?;
        wait_for_output(cluster, &members, "3 of 3 ready")?;
        cluster.machine(machine)
    }
}

fn ensure_contains(text: &str, parts: &[&str]) -> Result<()> {
    for part in parts {
        ensure!(text.contains(part), "no {part:?} in:\n{text}");
    }
    Ok(())
}

#[test]
fn an_application_owns_its_database_and_nothing_else() -> Result<()> {
    run_story("db-rights-s", 1, Backing::EmbeddedStore, |cluster| {
        let shop = Application::deploy(cluster, "shop", "--postgres --redis")?;
        Application::deploy(cluster, "blog", "--postgres")?;
        shop.sql("CREATE EXTENSION pgcrypto; CREATE EXTENSION pg_trgm; CREATE SCHEMA more")?;
        shop.ensure_refused("SELECT pg_read_file('/var/lib/blog-db/data/PG_VERSION')")?;
        shop.ensure_refused("COPY people FROM PROGRAM 'id'")?;
        shop.ensure_refused("CREATE ROLE other")?;
        let socket = "exec shop-worker psql -h /run/shop-db -U postgres -c ''";
        ensure_contains(
            &stderr_of(&cluster.try_fleetctl(socket)?),
            &["Permission denied"],
        )?;
        let ping = "exec shop-worker sh -c 'redis-cli -u $REDIS_URL --user default ping'";
        wait_for_output(cluster, ping, "PONG")?;

        let settings = shop.file("postgresql.conf");
        cluster.write_unit(&settings, "max_conections = 150\n")?;
        ensure_failed_with(&shop.try_apply()?, "max_conections")?;
        edit(cluster, &settings, "conections", "connections")?;
        shop.apply()?;
        ensure!(shop.sql("SHOW max_connections")? == "150");
        restores::import_hosted_dump(&shop)
    })
}
