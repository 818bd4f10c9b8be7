//! `cargo xtask chaos --everyday`: runs one application on a cluster and on a plain server, gives
//! both the same events of normal operation, and compares the harm.
//!
//! | file | purpose |
//! |---|---|
//! | `application` | the units: a site, a container with another site, PostgreSQL, Redis and a timer |
//! | `side`, `cluster`, `plain` | the two places where the application runs |
//! | `system` | what the machines of both sides need for the events |
//! | `event` | the kinds of events and the sequence of a seed |
//! | `play`, `cue` | cause an event on one side, in step with the other |
//! | `upgrade` | the programs before and after the upgrade, and their installation |
//! | `clients`, `client.py` | the clients outside of the machines, and their log |
//! | `restarts` | counts restarts in the machines' journals |
//! | `measure` | waits until a side has recovered, and collects the harm |
//! | `harm` | the figures, their comparison and the table |

mod application;
mod clients;
mod cluster;
mod cue;
mod event;
mod harm;
mod measure;
mod patroni;
mod plain;
mod play;
mod restarts;
mod side;
mod system;
mod upgrade;

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use integration::Fleet;

use super::evidence::{note, save_machines};
use super::interrupt::Interrupt;
use crate::program_source::ProgramSource;
use crate::{build, deps, previous_release};
use cluster::ClusterSide;
use cue::Cue;
use event::{Event, Kind};
use harm::{Table, Visits};
use measure::Meter;
use patroni::Patroni;
use plain::PlainSide;
use side::{Side, in_parallel};
use upgrade::Programs;

/// The events of `cargo xtask test`.
const SHORT_DAY: &str = "fleetd-slow-restart=12,switch=8,fleetd-crash,firewall";

/// The options of `cargo xtask chaos --everyday`.
#[derive(Args)]
#[group(id = "ordinary_day")]
pub(crate) struct Options {
    /// Compare a cluster with a plain server during the events of normal operation
    #[arg(long, conflicts_with_all = ["volumes", "etcd"])]
    pub(super) everyday: bool,
    /// Number of machines in the cluster
    #[arg(long, value_name = "N", default_value = "3", requires = "everyday",
          value_parser = clap::value_parser!(u8).range(1..=5))]
    machines: u8,
    /// Play only these events, once each and in order
    #[arg(long, value_name = "KIND[=N][@MACHINE]", value_delimiter = ',', requires = "everyday",
          conflicts_with_all = ["minutes", "seed"], long_help = event::help())]
    events: Vec<Event>,
    /// Leave out the example postgres-ha, which runs on a cluster of three
    #[arg(long, requires = "everyday")]
    no_patroni: bool,
}

/// What a run plays.
struct Day {
    /// The name of the directory in `target` that gets the journals after a failure.
    name: String,
    events: Box<dyn Iterator<Item = Event>>,
    /// No event begins after this time.
    duration: Duration,
    /// The kinds that `events` may have.
    kinds: Vec<Kind>,
    begins_with_upgrade: bool,
    visits: Visits,
    has_patroni: bool,
}

impl Day {
    fn seeded(seed: u64, duration: Duration) -> Day {
        Day {
            name: format!("chaos-everyday-{seed}"),
            events: Box::new(event::deal(seed)),
            duration,
            kinds: Kind::all().collect(),
            begins_with_upgrade: true,
            visits: Visits::Counted,
            has_patroni: true,
        }
    }

    fn listed(events: Vec<Event>) -> Result<Day> {
        let kinds = Vec::from_iter(events.iter().map(|event| event.kind));
        ensure!(
            !kinds.iter().skip(1).any(|kind| *kind == Kind::Upgrade),
            "only the first event can be an upgrade; use \"reinstall\" later"
        );
        Ok(Day {
            name: "chaos-everyday".to_owned(),
            events: Box::new(events.into_iter()),
            duration: Duration::MAX,
            begins_with_upgrade: kinds.first() == Some(&Kind::Upgrade),
            visits: Visits::Counted,
            has_patroni: true,
            kinds,
        })
    }
}

/// Builds the programs that the options ask for, and plays their events.
pub(super) fn run(
    options: &Options,
    source: &ProgramSource,
    seed: u64,
    duration: Duration,
) -> Result<()> {
    let mut day = if options.events.is_empty() {
        println!("An ordinary day with seed {seed}");
        Day::seeded(seed, duration)
    } else {
        Day::listed(options.events.clone())?
    };
    day.has_patroni = options.machines == 3 && !options.no_patroni && !source.previous;
    deps::ensure(&[deps::BUILD, deps::LAB, deps::EVERYDAY, deps::PATRONI])?;
    source.build()?;
    day.begins_with_upgrade &= !source.previous;
    compare(day, source.fleet()?, options.machines.into())
}

/// Plays a few quick events with the programs that are built already. Needs [`deps::EVERYDAY`].
pub(crate) fn run_short() -> Result<()> {
    let events = SHORT_DAY
        .split(',')
        .map(str::parse)
        .collect::<Result<_>>()?;
    let day = Day {
        visits: Visits::Untimed,
        has_patroni: false,
        ..Day::listed(events)?
    };
    compare(day, Fleet::built()?, 3)
}

/// Plays a random seed for long enough to include every kind, with the programs that are built already.
pub(crate) fn run_long() -> Result<()> {
    deps::ensure(&[deps::EVERYDAY, deps::PATRONI])?;
    let seed = super::random_seed()?;
    println!("An ordinary day with seed {seed}");
    let day = Day::seeded(seed, Duration::from_secs(30 * 60));
    compare(day, Fleet::built()?, 3)
}

fn compare(day: Day, fleet: Fleet, machines: usize) -> Result<()> {
    let previous = || previous_release::build().and_then(|()| Fleet::previous());
    let programs = Programs::new(day.begins_with_upgrade.then(previous).transpose()?, fleet);
    note(&format!(
        "Booting a plain server and a cluster of {machines}"
    ));
    let start = Instant::now();
    let cluster = ClusterSide::boot(machines, programs)?;
    let plain = PlainSide::boot()?;
    let sides: [&dyn Side; 2] = [&cluster, &plain];
    let folder = build::target_dir().join(&day.name);
    let patroni = day.has_patroni.then(|| Patroni::new(&cluster.cluster));
    let result = play_day(day, sides, patroni);
    if result.is_err() {
        for side in sides {
            let folder = folder.join(side.name());
            save_machines(
                side.lab().machines(),
                &folder,
                start.elapsed().as_secs() / 60 + 1,
            )?;
            // the clients may not have started
            _ = fs::copy(clients::log_file(side.lab()), folder.join("clients"));
        }
        note(&format!("Journals and logs saved in {}", folder.display()));
    }
    result
}

fn play_day(day: Day, sides: [&dyn Side; 2], mut patroni: Option<Patroni<'_>>) -> Result<()> {
    let mut meters = in_parallel(sides, |side| {
        system::prepare(side.lab(), day.kinds.contains(&Kind::Resolved))
            .and_then(|()| side.deploy())
            .and_then(|()| Meter::begin(side))
            .with_context(|| format!("setting up the {}", side.name()))
    })?;
    let (interrupt, start) = (Interrupt::install()?, Instant::now());
    let (mut table, mut failures) = (Table::default(), Vec::new());
    for (number, event) in (1..).zip(day.events) {
        if start.elapsed() >= day.duration || interrupt.received() {
            break;
        }
        note(&format!("---- {event} ----"));
        let mut play = || {
            in_parallel(meters.iter_mut().zip(Cue::pair()), |(meter, cue)| {
                meter.measure(event, number, &cue)
            })
        };
        let harms = match &mut patroni {
            Some(patroni) => patroni.write_during(event, play),
            None => play(),
        };
        match harms.as_deref() {
            // Ctrl-C also interrupts the clients and the commands of the event
            _ if interrupt.received() => break,
            Ok([cluster, plain]) => {
                note(&format!("cluster: {cluster}\nplain:   {plain}"));
                for excess in cluster.beyond(plain, event.kind, day.visits) {
                    note(&format!("WORSE: {excess}"));
                    failures.push(format!("{event}: {excess}"));
                }
                table.add(event.kind, [cluster, plain]);
            }
            Ok(_) => return Err(anyhow!("a side was not measured")),
            Err(error) => {
                failures.push(format!("{event}: {error:#}"));
                break;
            }
        }
    }
    let minutes = start.elapsed().as_secs_f32() / 60.0;
    println!("\nAn ordinary day of {minutes:.1} minutes; each figure is cluster / plain server");
    print!("{table}");
    let missing = day.kinds.iter().filter(|kind| !table.has(**kind));
    let missing = Vec::from_iter(missing.map(|kind| kind.name()));
    if !missing.is_empty() {
        println!("  not measured: {}", missing.join(", "));
    }
    ensure!(failures.is_empty(), "failures:\n{}", failures.join("\n"));
    ensure!(!interrupt.received(), "interrupted before the end");
    println!("  passed: the cluster stayed within the limits for each event");
    Ok(())
}
