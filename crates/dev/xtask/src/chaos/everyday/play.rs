//! Causes an event on one side, and returns when the event is over.
//!
//! The two sides are a cluster and a plain server without Flotilla, which run the same application.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Lab, Machine, wait_for};
use testkit::Rng;

use super::application::{POSTGRES, REDIS, machine_of};
use super::cue::Cue;
use super::event::{Event, Kind, Target};
use super::side::{Side, in_parallel};
use super::system::SLOW_DISK_FILE;
use crate::chaos::evidence::note;
use crate::chaos::observe::now;

/// Restarts Flotilla's services as needrestart does: with one command, and without those that
/// refuse a restart. The command may fail because a volume's task has ended meanwhile; then it is
/// enough that fleetd is active.
const NEEDRESTART: &str = r#"
    for unit in $(systemctl list-units --type=service --state=running --plain --no-legend 'fleet*' | cut -d' ' -f1); do
        [ "$(systemctl show --value --property=RefuseManualStop "$unit")" = yes ] || set -- "$@" "$unit"
    done
    echo "systemctl restart $*"
    systemctl restart "$@" 2>&1 || systemctl is-active fleet.service"#;

const SLOW_RESTART: &str = r#"
    mkdir -p /run/systemd/system/fleet.service.d
    printf '[Service]\nExecStartPre=/bin/sleep %s\nTimeoutStartSec=10min\n' "$0" >/run/systemd/system/fleet.service.d/slow.conf
    systemctl daemon-reload
    systemctl restart fleet.service
    rm /run/systemd/system/fleet.service.d/slow.conf
    systemctl daemon-reload"#;

const TYPO: &str = r#"
    cp -p /etc/fleet/fleet.conf /root/fleet.conf
    echo 'agent_ttl=3O s' >>/etc/fleet/fleet.conf
    if fleetd --check-config; then echo 'fleetd accepts the typo' >&2; exit 1; fi
    systemctl restart --no-block fleet.service
    sleep "$0"
    mv /root/fleet.conf /etc/fleet/fleet.conf
    systemctl restart fleet.service"#;

/// Debian's `/etc/nftables.conf`.
const FIREWALL: &str = "nft -f - <<END
flush ruleset
table inet filter {
    chain input { type filter hook input priority filter; }
    chain forward { type filter hook forward priority filter; }
    chain output { type filter hook output priority filter; }
}
END";

/// Restores the firewall rules of containers, as podman's manual asks after each reload of the
/// firewall. A cluster does that by itself.
const RESTORE_CONTAINERS: &str = "podman network reload --all";

/// Runs two endless loops for `$0` seconds. The load is small and ends by itself, because the
/// machines share the host's processors.
const BUSY: &str = r#"
    for _ in 1 2; do systemd-run --quiet --collect --wait timeout "$0" sh -c 'while :; do :; done' & done
    wait"#;

/// systemd runs this program in every reload.
const SLOW_GENERATOR: &str = "/run/systemd/system-generators/slow";

/// A machine whose replicas are out of reach may need minutes to shut down.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(300);

/// Plays the event with this number. If all machines were off, returns that time since the epoch.
pub(super) fn play(
    side: &dyn Side,
    event: Event,
    number: u32,
    cue: &Cue,
) -> Result<Option<Duration>> {
    if is_about_flotilla(event.kind) && !side.has_flotilla() {
        return Ok(None);
    }
    let lab = side.lab();
    let machine = target(lab, event.target)?;
    let mut others = Vec::from_iter(lab.machines().iter().filter(|it| it.id() != machine.id()));
    if !others.is_empty() {
        let [postgres, redis] = [POSTGRES, REDIS].map(|it| machine_of(lab, it).map(Machine::name));
        let (name, postgres, redis) = (machine.name(), postgres?, redis?);
        note(&format!(
            "target {name}; PostgreSQL on {postgres}, Redis on {redis}"
        ));
    }
    let (parameter, time) = (event.parameter, Duration::from_secs(event.parameter));
    // a script gets the parameter as `$0`
    let read = |script: &str| machine.read(["sh", "-ec", script, &parameter.to_string()]);
    let run = |script: &str| read(script).map(drop);
    match event.kind {
        Kind::Upgrade | Kind::Reinstall => {
            others.insert(0, machine);
            others.into_iter().try_for_each(|machine| {
                with_slow_reloads(machine, parameter, || {
                    side.upgrade(machine)?;
                    side.wait_until_complete()
                })
            })
        }
        Kind::Reexec => run("systemctl daemon-reexec"),
        Kind::Dbus => run("systemctl restart dbus.service"),
        Kind::Journald => run("systemctl restart systemd-journald.service"),
        Kind::Networkd => run("systemctl restart systemd-networkd.service"),
        Kind::Resolved => run("systemctl restart systemd-resolved.service"),
        Kind::Needrestart if !side.has_flotilla() => run("systemctl restart caddy.service"),
        Kind::Needrestart => read(NEEDRESTART).map(|output| note(&output)),
        Kind::FleetdRestart => run("systemctl restart fleet.service"),
        Kind::FleetdSlowRestart => run(SLOW_RESTART),
        Kind::FleetdCrash => run("systemctl kill --kill-who=main --signal=KILL fleet.service"),
        Kind::Typo => run(TYPO),
        Kind::Link => disconnect(std::slice::from_ref(machine), time),
        Kind::Switch => disconnect(lab.machines(), time),
        Kind::SwitchMinute => disconnect(lab.machines(), Duration::from_secs(60)),
        Kind::Firewall if side.has_flotilla() => run(FIREWALL),
        Kind::Firewall => run(FIREWALL).and_then(|()| run(RESTORE_CONTAINERS)),
        Kind::Reboot => shut_down(machine).and_then(|()| machine.boot()),
        Kind::Shutdown => return shut_down_in_any_order(lab, parameter, cue).map(Some),
        Kind::ShutdownHolderLast => return shut_down_holder_last(machine, &others, time).map(Some),
        Kind::Busy => run(BUSY),
        Kind::SlowDisk => run(&format!(
            "touch {SLOW_DISK_FILE}; sleep $0; rm {SLOW_DISK_FILE}"
        )),
        Kind::SlowReload => {
            with_slow_reloads(machine, parameter, || run("systemctl daemon-reload"))
        }
        Kind::Release => release(side, &number.to_string(), true),
        Kind::BadRelease => release(side, &format!("bad {number}"), false),
        Kind::CrashRequest => request_crash(lab, machine),
        Kind::Backup => side.back_up(),
        Kind::FailedDeployment => side.deploy_failing_application(),
    }?;
    Ok(None)
}

fn is_about_flotilla(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::Upgrade
            | Kind::Reinstall
            | Kind::FleetdRestart
            | Kind::FleetdSlowRestart
            | Kind::FleetdCrash
            | Kind::Typo
    )
}

fn target(lab: &Lab, target: Target) -> Result<&Machine> {
    let (postgres, redis) = (machine_of(lab, POSTGRES)?, machine_of(lab, REDIS)?);
    let is_idle = |machine: &&Machine| ![postgres.id(), redis.id()].contains(&machine.id());
    Ok(match target {
        Target::Postgres => postgres,
        Target::Redis => redis,
        Target::Other => lab.machines().iter().find(is_idle).unwrap_or(postgres),
    })
}

fn with_slow_reloads(
    machine: &Machine,
    seconds: u64,
    action: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let install = r#"printf '#!/bin/sh\nexec sleep %s\n' "$1" | install -D /dev/stdin "$0""#;
    machine.read(["sh", "-ec", install, SLOW_GENERATOR, &seconds.to_string()])?;
    let result = action();
    result.and(machine.read(["rm", SLOW_GENERATOR]).map(drop))
}

fn disconnect(machines: &[Machine], time: Duration) -> Result<()> {
    in_parallel(machines, Machine::cut)?;
    sleep(time);
    in_parallel(machines, Machine::heal).map(drop)
}

fn shut_down(machine: &Machine) -> Result<()> {
    machine.poweroff().or_else(|error| {
        note(&format!("{}: slow shutdown: {error:#}", machine.name()));
        wait_for("the shutdown", SHUTDOWN_LIMIT, || {
            ensure!(!machine.is_running(), "{} runs", machine.name());
            Ok(())
        })?;
        // no process is left; this removes the network interface
        machine.kill()
    })
}

/// Shuts all machines down and boots them, both in a random order. Returns when all were off, as a
/// time since the epoch. The plain server takes each step together with the cluster's last machine.
fn shut_down_in_any_order(lab: &Lab, seed: u64, cue: &Cue) -> Result<Duration> {
    let (mut rng, mut machines) = (Rng::new(seed), Vec::from_iter(lab.machines()));
    let mut in_turn = |verb: &str, step: fn(&Machine) -> Result<()>| {
        rng.shuffle(&mut machines);
        if machines.len() > 1 {
            let names = Vec::from_iter(machines.iter().map(|it| it.name()));
            note(&format!("{verb} {}", names.join(", ")));
        }
        let (last, others) = machines.split_last().context("the lab is empty")?;
        others.iter().copied().try_for_each(step)?;
        cue.meet();
        step(last)
    };
    in_turn("shutting down", shut_down)?;
    let all_off = now()?;
    in_turn("booting", Machine::boot)?;
    Ok(all_off)
}

fn shut_down_holder_last(
    holder: &Machine,
    others: &[&Machine],
    delay: Duration,
) -> Result<Duration> {
    others
        .iter()
        .copied()
        .chain([holder])
        .try_for_each(shut_down)?;
    let all_off = now()?;
    in_parallel(others.iter().copied(), Machine::boot)?;
    sleep(delay);
    holder.boot().map(|()| all_off)
}

fn release(side: &dyn Side, version: &str, is_good: bool) -> Result<()> {
    let has_stayed = side.release(version)?;
    let outcome = if has_stayed { "kept" } else { "rolled back" };
    ensure!(has_stayed == is_good, "version {version:?} was {outcome}");
    Ok(())
}

fn request_crash(lab: &Lab, machine: &Machine) -> Result<()> {
    let mut curl = lab.command("curl");
    curl.args([
        "--silent",
        "--noproxy",
        "*",
        "--max-time",
        "30",
        "--output",
        "/dev/null",
    ])
    .args([
        "--write-out",
        "%{http_code}",
        "--header",
        "Host: example.com",
    ])
    .arg(format!("http://{}/crash", machine.address()));
    let status = curl.output().context("running curl")?.stdout;
    let status = String::from_utf8_lossy(&status);
    ensure!(
        status.starts_with('5'),
        "the request got the status {status}"
    );
    Ok(())
}
