//! The example `postgres-ha` beside the application. The plain server has nothing like it, so it is
//! judged alone: it loses no commit, and gets both standbys back without a person.

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Database};

use super::event::{Event, Kind};
use crate::chaos::evidence::note;

pub(super) struct Patroni<'a> {
    cluster: &'a Cluster,
    database: Option<Database<'a>>,
}

impl<'a> Patroni<'a> {
    pub(super) fn new(cluster: &'a Cluster) -> Self {
        Patroni {
            cluster,
            database: None,
        }
    }

    /// Writes to the database while `play` plays an event. The previous release cannot run the example,
    /// so it is deployed after the upgrade.
    pub(super) fn write_during<T>(
        &mut self,
        event: Event,
        play: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let database = match &mut self.database {
            Some(database) => database,
            None if event.kind == Kind::Upgrade => return play(),
            absent => {
                self.cluster.write_unit(
                    "examples/postgres-ha/pg.service.d/lab.conf",
                    "[X-Fleet]\nPublicPort=sql\n",
                )?;
                self.cluster.write_unit(
                    "examples/postgres-ha/db.service.d/lab.conf",
                    "[X-Fleet]\nPublicPort=5432\n",
                )?;
                absent.insert(Database::deploy_with_patroni(self.cluster)?)
            }
        };
        let mut result = None;
        let outcome = database.write_from_outside_during(|| {
            result = Some(play()?);
            database.wait_for_standbys()
        })?;
        note(&format!("patroni: longest pause {:.1?}", outcome.pause));
        ensure!(
            outcome.lost_commits == 0,
            "Patroni has lost {} commits",
            outcome.lost_commits
        );
        result.context("the event was not played")
    }
}
