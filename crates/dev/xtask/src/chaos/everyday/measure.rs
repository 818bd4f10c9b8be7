//! Plays an event on one side, waits until the side has recovered, and collects the harm.
//!
//! The two sides are a cluster and a plain server without Flotilla, which run the same application.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::wait_for;

use super::application::{SERVICES, fill_databases, last_tick};
use super::clients::Clients;
use super::cue::Cue;
use super::event::Event;
use super::harm::Harm;
use super::play::play;
use super::restarts::{self, Restarts, Running};
use super::side::Side;
use crate::chaos::evidence::note;
use crate::chaos::observe::now;

/// A side has recovered when it has served for this long without a change. That is longer than a
/// lease and than the limit of a request. Later harm counts for the next event.
const STEADY_TIME: Duration = Duration::from_secs(6);

pub(super) const RECOVERY_LIMIT: Duration = Duration::from_secs(180);

pub(super) struct Meter<'a> {
    side: &'a dyn Side,
    clients: Clients,
    restarts: Restarts,
}

impl<'a> Meter<'a> {
    /// Fills the databases of a deployed application, and starts the clients.
    pub(super) fn begin(side: &'a dyn Side) -> Result<Meter<'a>> {
        let save_time = fill_databases(side.lab())?;
        note(&format!("{}: Redis saves in {save_time:.1?}", side.name()));
        let mut meter = Meter {
            side,
            clients: Clients::start(side.lab())?,
            restarts: Restarts::begin()?,
        };
        meter.wait_for_recovery()?;
        meter.collect(None)?;
        Ok(meter)
    }

    /// Returns the harm since the previous event was measured, so that none goes unnoticed.
    pub(super) fn measure(&mut self, event: Event, number: u32, cue: &Cue) -> Result<Harm> {
        let name = self.side.name();
        let all_off = play(self.side, event, number, cue)
            .with_context(|| format!("{name}: the event failed"))?;
        self.wait_for_recovery()
            .with_context(|| format!("{name}: no recovery"))?;
        self.collect(all_off).context(name)
    }

    fn collect(&mut self, all_off: Option<Duration>) -> Result<Harm> {
        let (lab, mut harm) = (self.side.lab(), Harm::default());
        self.clients.account(lab, &mut harm)?;
        self.restarts.account(lab.machines(), all_off, &mut harm)?;
        Ok(harm)
    }

    fn wait_for_recovery(&mut self) -> Result<()> {
        self.side.wait_until_complete()?;
        let (mut since, mut before) = (now()?, Running::new());
        wait_for("steady service", RECOVERY_LIMIT, || {
            let running = restarts::running(self.side.lab().machines())?;
            if running != before {
                (since, before) = (now()?, running);
            }
            let mut units = Vec::from_iter(before.values());
            units.sort();
            ensure!(units == SERVICES, "the active services are {units:?}");
            let window = now()?.saturating_sub(STEADY_TIME);
            self.clients.ensure_served_since(window)?;
            ensure!(
                last_tick(self.side.lab())? >= window,
                "the timer does not run"
            );
            ensure!(since <= window, "a service has just started");
            Ok(())
        })?;
        self.side.wait_until_complete()
    }
}
