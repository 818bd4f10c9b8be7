//! Health checks, and services that are down although systemd does not say so.

use anyhow::{Result, ensure};
use integration::{Cluster, Machine};

use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{SLEEP, edit, ensure_failed_with, stories};

/// A web server that does not start while `/root/hold` exists, and whose check needs the "database"
/// `/root/www/db`.
const WEB: &str = "[Service]\nExecStartPre=/bin/sh -c 'while test -e /root/hold; do sleep 0.1; done'\n\
    ExecStart=/usr/bin/python3 -m http.server 808%i --bind 127.0.0.1 --directory /root/www\n\
    StandardError=null\n[X-Fleet]\nPort=808%i\nUpdateSettleSec=0\n\
    HealthCheck=http://localhost:808%i/db\nHealthCheckIntervalSec=200ms\nHealthCheckTimeoutSec=1\n";

/// A service in a sandbox, with a check that passes only if it runs as the service does.
const SANDBOXED: &str = "[Service]\nDynamicUser=yes\nRuntimeDirectory=%p\nLoadCredential=key\n\
    Environment=NAME=%n\nExecStartPre=/usr/bin/touch /tmp/own\nExecStart=/bin/sleep infinity\n\
    [X-Fleet]\nHealthCheck=/bin/sh /etc/check.sh ${NAME}\nHealthCheckAction=report\n\
    HealthCheckIntervalSec=100ms\nHealthCheckTimeoutSec=3\nHealthCheckFailures=3\n";

const CHECK: &str = r#"set -ex
cd "$RUNTIME_DIRECTORY"
echo >>checks
test "$1 $(cat "$CREDENTIALS_DIRECTORY/key") $LOCAL" = "my.app.service secret yes"
test "$(id -u)" != 0 -a -O /tmp/own -a -O "/proc/$MAINPID"
grep -q 'NoNewPrivs:.1' /proc/self/status
set +x
if test -e sick; then echo "no database" >&2; exit 3; fi
"#;

const CRASHING: &str = "[Service]\nExecStart=/bin/false\nRestart=always\n\
    ExecStartPost=/bin/sh -c 'until rm /root/give-up 2>/dev/null; do sleep 0.1; done; exit 7'\n";

fn shell(machine: &Machine, script: &str) -> Result<String> {
    machine.read(["sh", "-c", script])
}

/// Waits until the metrics or a web UI of m1 have all these texts.
fn wait_for_page(cluster: &Cluster, path: &str, texts: &[&str]) -> Result<()> {
    let curl = format!("curl -sSL --unix-socket /run/fleet.sock http://fleet/{path}");
    wait_for_text(texts, || shell(cluster.machine("m1")?, &curl)).map(drop)
}

fn wait_for_activity(cluster: &Cluster, unit: &str, activity: &str) -> Result<()> {
    let command = format!("list-units --no-legend --fields=activity {unit}");
    wait_for_output(cluster, &command, activity)
}

fn events(cluster: &Cluster, unit: &str) -> Result<String> {
    cluster.fleetctl(&format!(
        "events --no-legend --fields=kind --kind unhealthy,restarted,ready {unit}"
    ))
}

fn a_frozen_server_leaves_the_endpoints_and_is_restarted(cluster: &Cluster) -> Result<()> {
    let machine = cluster.machine("m1")?;
    shell(machine, "mkdir /root/www")?;
    cluster.write_unit("web@.service", WEB)?;
    cluster.fleetctl("start --no-block web@1")?;
    wait_for_output(cluster, "why web@1", "has not passed yet: HTTP 404")?;
    ensure!(!cluster.fleetctl("list-endpoints")?.contains("8081"));
    shell(machine, "touch /root/www/db")?;
    wait_for_output(cluster, "list-endpoints", "8081")?;

    shell(machine, "touch /root/hold; systemctl kill -s STOP web@1")?;
    wait_for_output(
        cluster,
        "events web@1",
        "health check failed: no answer within 1s",
    )?;
    wait_for_activity(cluster, "web@1", "restarting")?;
    ensure!(!cluster.fleetctl("list-endpoints")?.contains("8081"));
    shell(machine, "rm /root/hold")?;
    wait_for_text(&["unhealthy\nrestarted\nready"], || {
        events(cluster, "web@1")
    })?;
    wait_for_output(cluster, "list-endpoints", "8081")?;
    cluster.fleetctl("destroy web@1").map(drop)
}

fn a_command_runs_as_its_unit_does(cluster: &Cluster) -> Result<()> {
    let machine = cluster.machine("m1")?;
    machine.write_file("/etc/check.sh", CHECK)?;
    let local = "/etc/systemd/system/my.app.service.d/local.conf";
    machine.write_file(local, "[Service]\nEnvironment=LOCAL=yes\n")?;
    shell(
        machine,
        "printf secret >/root/key; fleetctl credential set key /root/key",
    )?;
    cluster.start("my.app.service", SANDBOXED)?;
    let five_checks = || {
        shell(machine, ": >/run/my.app/checks")?;
        wait_for_text(&["\n\n\n\n\n"], || {
            shell(machine, "cat /run/my.app/checks; echo .")
        })
    };
    let mentions = || {
        shell(
            machine,
            "journalctl --sync; journalctl -o with-unit | grep -c 'my\\.app'",
        )
    };
    five_checks()?;
    let before = mentions()?;
    five_checks()?;
    ensure!(mentions()? == before, "a check that passes logs nothing");

    let health = "fleetctl why --output json my.app.service | grep -A2 '\"health\"'";
    let before = shell(machine, health)?;
    shell(machine, "systemctl restart fleet")?;
    five_checks()?;
    ensure!(shell(machine, health)? == before && events(cluster, "my.app.service")?.is_empty());

    shell(machine, "touch /run/my.app/sick")?;
    let output = "health check failed: exit status 3: no database";
    wait_for_output(cluster, "why my.app.service", output)?;
    wait_for_page(cluster, "fleet/ui/", &[output])?;
    let metrics = [
        r#"fleet_agent_unit_unhealthy{unit="my.app.service"} 1"#,
        r#"fleet_cluster_unit_down{unit="my.app.service"} 1"#,
    ];
    wait_for_page(cluster, "metrics", &metrics)?;
    cluster.fleetctl("destroy my.app.service")?;
    let remains = "systemctl list-units --all 'fleet-health-*'; ls /run/systemd/system";
    wait_for_text(&["none"], || {
        shell(
            machine,
            &format!("({remains}) | grep fleet-health || echo none"),
        )
    })
    .map(drop)
}

fn a_crash_loop_and_an_elapsed_timer_are_problems(cluster: &Cluster) -> Result<()> {
    let machine = cluster.machine("m1")?;
    cluster.write_unit("crash.service", CRASHING)?;
    cluster.write_unit(
        "once.service",
        "[Service]\nType=oneshot\nExecStart=/bin/true\n",
    )?;
    cluster.write_unit("once.timer", "[Timer]\nOnActiveSec=0\nAccuracySec=1ms\n")?;
    cluster.fleetctl("load once.service")?;
    cluster.fleetctl("start --no-block crash.service once.timer")?;
    // during the first start, and during the next one
    wait_for_activity(cluster, "crash.service", "restarting")?;
    shell(machine, "touch /root/give-up")?;
    let states = "list-units --no-legend --fields=sub,restarts,activity crash.service";
    wait_for_text(&["start-post", "1", "restarting"], || {
        cluster.fleetctl(states)
    })?;
    let metrics = [
        r#"fleet_cluster_unit_down{unit="crash.service"} 1"#,
        r#"fleet_cluster_unit_down{unit="once.timer"} 1"#,
    ];
    wait_for_page(cluster, "metrics", &metrics)?;
    wait_for_page(
        cluster,
        "fleet/ui/",
        &[r#"badge bad">restarting"#, "will never elapse again"],
    )
}

stories! {
    a_service_is_up_when_it_answers(1)
    fn story(cluster: &mut Cluster) -> Result<()> {
        cluster.ensure_certificates()?;
        a_frozen_server_leaves_the_endpoints_and_is_restarted(cluster)?;
        a_command_runs_as_its_unit_does(cluster)?;
        a_crash_loop_and_an_elapsed_timer_are_problems(cluster)
    }

    a_lost_database_causes_no_storm_and_a_silent_version_is_withdrawn(2, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let on_all = |script| cluster.lab.machines().iter().try_for_each(|it| shell(it, script).map(drop));
        on_all("mkdir /root/www; touch /root/www/db")?;
        let web = format!("{WEB}Instances=4\nRescheduleAfter=1\nHealthCheckFailures=10\n");
        cluster.write_unit("shop/web@.service", &web)?;
        cluster.fleetctl("apply shop")?;
        on_all("rm /root/www/db")?;
        for instance in 2..=4 {
            wait_for_output(cluster, &format!("why web@{instance}"), "most instances fail their check, and web@1.service")?;
        }
        on_all("touch /root/www/db")?;
        wait_for_text(&["8081", "8082", "8083", "8084"], || cluster.fleetctl("list-endpoints"))?;
        let disruptions = cluster.fleetctl("events --no-legend --fields=kind,unit --kind restarted,moved")?;
        ensure!(disruptions.lines().count() <= 1 && !disruptions.contains("moved"), "{disruptions}");

        edit(cluster, "shop/web@.service", "%i/db\n", "%i/missing\nHealthCheckStartSec=3\n")?;
        ensure_failed_with(&cluster.try_fleetctl("apply shop")?, "health check failed: HTTP 404")?;
        wait_for_text(&["8081", "8082", "8083", "8084"], || cluster.fleetctl("list-endpoints")).map(drop)
    }

    an_address_follows_readiness_and_an_unhealthy_unit_is_rescheduled(2, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let has_address = |name: &str| shell(cluster.machine(name)?, "ip address | grep -c 10.99.200.50/; true");
        let mark = |name: &str, command| shell(cluster.machine(name)?, &format!("{command} /root/ready"));
        mark("m1", "touch")?;
        mark("m2", "touch")?;
        let options = "Address=10.99.200.50/16\nMoveOrder=start-first\nRescheduleAfter=1\n\
                       HealthCheck=test -e /root/ready\nHealthCheckIntervalSec=200ms\n";
        cluster.start("front.service", &format!("{SLEEP}[X-Fleet]\n{options}"))?;
        let old = cluster.wait_active("front.service")?;
        let new = if old == "m1" { "m2" } else { "m1" };
        mark(new, "rm")?;
        cluster.fleetctl(&format!("move --no-block front {new}"))?;
        wait_for_output(cluster, "why front", "has not passed yet: exit status 1")?;
        ensure!((has_address(&old)?.trim(), has_address(new)?.trim()) == ("1", "0"));
        mark(new, "touch")?;
        wait_for_text(&["1"], || has_address(new))?;

        mark(new, "rm")?;
        wait_for_output(cluster, "events --kind moved front", "unit failed")?;
        wait_for_text(&["1"], || has_address(&old)).map(drop)
    }

    tls_and_tcp_are_checked_and_a_hanging_command_is_killed(1, long)
    fn story(cluster: &mut Cluster) -> Result<()> {
        let machine = cluster.machine("m1")?;
        shell(machine, "cd /root; openssl req -x509 -newkey ed25519 -nodes -subj /CN=shop -keyout key -out cert")?;
        let server = "[Service]\nExecStart=/usr/bin/openssl s_server -www -accept 8443 -key /root/key -cert /root/cert\n";
        cluster.start("tls.service", &format!("{server}[X-Fleet]\nHealthCheck=https://localhost:8443/\n"))?;
        let checked = |check: &str| {
            format!("{SLEEP}[X-Fleet]\nHealthCheck={check}\nHealthCheckIntervalSec=100ms\nHealthCheckStartSec=0\nHealthCheckAction=report\n")
        };
        cluster.start("tcp.service", &checked("tcp://127.0.0.1:8443"))?;
        for (name, check, output) in [
            ("closed", "tcp://localhost:1", "cannot connect to localhost:1: connection refused"),
            ("missing", "/bin/missing", "exit status 127: sh: 1: exec: /bin/missing: not found"),
            ("hangs", "sh -c 'echo waiting; sleep 777; true'\nHealthCheckTimeoutSec=500ms", "no result within 500ms: waiting"),
        ] {
            cluster.write_unit(&format!("{name}.service"), &checked(check))?;
            ensure_failed_with(&cluster.try_fleetctl(&format!("start {name}"))?, output)?;
        }
        // the brackets keep grep from counting itself
        let sleeping: u32 = shell(machine, "cat /proc/[0-9]*/cmdline | tr '\\0' '\\n' | grep -cx '77[7]'; true")?.trim().parse()?;
        ensure!(sleeping <= 1, "{sleeping} commands have outlasted their time limit");
        Ok(())
    }
}
