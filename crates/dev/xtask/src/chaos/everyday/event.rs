//! The kinds of events, their notation in `--events`, and the sequence of a seed.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use anyhow::{Context, Result, bail, ensure};
use testkit::Rng;

/// A kind of event. [`KINDS`] describes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Upgrade,
    Reinstall,
    Reexec,
    Dbus,
    Journald,
    Networkd,
    Resolved,
    Needrestart,
    FleetdRestart,
    FleetdSlowRestart,
    FleetdCrash,
    Typo,
    Link,
    Switch,
    SwitchMinute,
    Firewall,
    Reboot,
    Shutdown,
    ShutdownHolderLast,
    Busy,
    SlowDisk,
    SlowReload,
    Release,
    BadRelease,
    CrashRequest,
    Backup,
    FailedDeployment,
}

/// A kind, its name, the values of its parameter that a seed deals, and its description. Without a
/// parameter, `--events` takes the highest value.
type Row = (
    Kind,
    &'static str,
    Option<RangeInclusive<u64>>,
    &'static str,
);

/// In the order of [`Kind`].
#[rustfmt::skip]
static KINDS: [Row; 27] = [
    (Kind::Upgrade, "upgrade", Some(2..=4), "from the previous release, with reloads of N s; only first"),
    (Kind::Reinstall, "reinstall", Some(2..=4), "the same programs again; fleetd's own units have changed"),
    (Kind::Reexec, "reexec", None, "systemctl daemon-reexec"),
    (Kind::Dbus, "dbus", None, "a restart of D-Bus"),
    (Kind::Journald, "journald", None, "a restart of journald"),
    (Kind::Networkd, "networkd", None, "a restart of networkd"),
    (Kind::Resolved, "resolved", None, "a restart of resolved"),
    (Kind::Needrestart, "needrestart", None, "a restart of Caddy and all of Flotilla's services"),
    (Kind::FleetdRestart, "fleetd-restart", None, "systemctl restart fleet"),
    (Kind::FleetdSlowRestart, "fleetd-slow-restart", Some(12..=12), "the same, with a delay of N s"),
    (Kind::FleetdCrash, "fleetd-crash", None, "SIGKILL for fleetd"),
    (Kind::Typo, "typo", Some(60..=60), "a restart with a typo in fleet.conf, corrected after N s"),
    (Kind::Link, "link", Some(1..=7), "one link is down for N s"),
    (Kind::Switch, "switch", Some(1..=7), "all links are down for N s"),
    (Kind::SwitchMinute, "switch-minute", None, "all links are down for a minute"),
    (Kind::Firewall, "firewall", None, "a reload of Debian's nftables.conf"),
    (Kind::Reboot, "reboot", None, "a clean shutdown and a boot"),
    (Kind::Shutdown, "shutdown", Some(0..=99), "all shut down and boot, in orders with the seed N"),
    (Kind::ShutdownHolderLast, "shutdown-holder-last", Some(60..=60), "MACHINE stops last, and boots N s late"),
    (Kind::Busy, "busy", Some(20..=20), "two endless loops for N s"),
    (Kind::SlowDisk, "slow-disk", Some(20..=20), "each fsync takes up to half a second, for N s"),
    (Kind::SlowReload, "slow-reload", Some(5..=5), "a daemon-reload of N s"),
    (Kind::Release, "release", None, "a new version of the site"),
    (Kind::BadRelease, "bad-release", None, "a version that does not start, and its rollback"),
    (Kind::CrashRequest, "crash-request", None, "a request that crashes its server"),
    (Kind::Backup, "backup", None, "a backup of both databases"),
    (Kind::FailedDeployment, "failed-deployment", None, "another application fails to deploy"),
];

/// The limit of a parameter. It also bounds the load of `busy`.
const MAX_PARAMETER: u64 = 300;

impl Kind {
    pub(super) fn all() -> impl Iterator<Item = Kind> {
        KINDS.iter().map(|(kind, ..)| *kind)
    }

    pub(super) fn name(self) -> &'static str {
        let (_, name, ..) = KINDS[self as usize];
        name
    }

    fn parameters(self) -> Option<RangeInclusive<u64>> {
        let (_, _, values, _) = &KINDS[self as usize];
        values.clone()
    }
}

/// The machine that an event affects, or affects first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    /// The holder of PostgreSQL's volume.
    Postgres,
    /// The holder of Redis' volume.
    Redis,
    /// A machine that holds no volume, if there is one.
    Other,
}

/// An event, written as `KIND[=N][@MACHINE]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) kind: Kind,
    /// Zero for a kind without a parameter.
    pub(super) parameter: u64,
    pub(super) target: Target,
}

/// The upgrade, and then all other kinds in a shuffled order, again and again.
pub(super) fn deal(seed: u64) -> impl Iterator<Item = Event> {
    let mut rng = Rng::new(seed);
    let mut order = rng.fork();
    let decks = std::iter::repeat_with(move || {
        let mut deck = Vec::from_iter(Kind::all().filter(|kind| *kind != Kind::Upgrade));
        order.shuffle(&mut deck);
        deck
    });
    let targets = [
        Target::Postgres,
        Target::Postgres,
        Target::Redis,
        Target::Redis,
        Target::Other,
    ];
    let kinds = std::iter::once(Kind::Upgrade).chain(decks.flatten());
    kinds.map(move |kind| Event {
        kind,
        parameter: kind.parameters().map_or(0, |values| rng.range(values)),
        target: rng.pick(&targets),
    })
}

/// The long help of `--events`.
pub(super) fn help() -> String {
    let rows = KINDS.iter().map(|(_, name, values, description)| {
        let default = values.as_ref().map(|it| format!("={}", it.end()));
        let name = format!("{name}{}", default.unwrap_or_default());
        format!("\n  {name:25}{description}")
    });
    format!(
        "Play only these events, once each and in order\n\n\
         MACHINE is postgres (the default) or redis for the holder of that volume, or other.\n{}",
        String::from_iter(rows)
    )
}

impl FromStr for Event {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Event> {
        let (text, target) = match text.split_once('@') {
            None => (text, Target::Postgres),
            Some((text, "postgres")) => (text, Target::Postgres),
            Some((text, "redis")) => (text, Target::Redis),
            Some((text, "other")) => (text, Target::Other),
            Some((_, other)) => bail!("unknown machine {other:?}; use postgres, redis or other"),
        };
        let (name, parameter) = text.split_once('=').unzip();
        let name = name.unwrap_or(text);
        let kind = Kind::all().find(|kind| kind.name() == name);
        let kind =
            kind.with_context(|| format!("unknown kind {name:?}; --help lists the kinds"))?;
        let parameter = match (parameter, kind.parameters()) {
            (None, values) => values.map_or(0, |it| *it.end()),
            (Some(number), Some(_)) => number.parse().context("the parameter is no number")?,
            (Some(_), None) => bail!("{name} has no parameter"),
        };
        ensure!(
            parameter <= MAX_PARAMETER,
            "the parameter is above {MAX_PARAMETER}"
        );
        Ok(Event {
            kind,
            parameter,
            target,
        })
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.name())?;
        if self.kind.parameters().is_some() {
            write!(f, "={}", self.parameter)?;
        }
        f.write_str(match self.target {
            Target::Postgres => "",
            Target::Redis => "@redis",
            Target::Other => "@other",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Event, KINDS, Kind, deal};

    #[test]
    fn the_first_deck_has_every_kind_once() {
        let mut kinds = Vec::from_iter(deal(7).take(KINDS.len()).map(|event| event.kind));
        assert_eq!(kinds[0], Kind::Upgrade);
        kinds.sort();
        assert_eq!(kinds, Vec::from_iter(Kind::all()));
    }

    #[test]
    fn a_printed_event_can_be_played_again() {
        for event in deal(7).take(200) {
            assert_eq!(event.to_string().parse::<Event>().ok(), Some(event));
        }
        for text in ["", "quake", "link=", "link=301", "reboot=1", "link@m1"] {
            assert!(text.parse::<Event>().is_err(), "{text}");
        }
    }
}
