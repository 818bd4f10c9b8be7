//! The web UI, in a real browser.

mod access;
mod application;
mod browser;
mod large_cluster;
mod permanent_address;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Fleet, Lab};

use crate::support::{SLEEP, running_units, wait_for_state, wait_until_moved};
use browser::{Browser, Scripts};

/// Markup that would add an element, and a character that would reverse the rest of the line.
const HOSTILE: &str = "</pre><img id=injected src=x>\u{202e}";
const HOSTILE_AS_TEXT: &str = r"</pre><img id=injected src=x>\u202e";

/// Boots a cluster whose leases outlast the start of a browser on a busy host.
fn boot(name: &str, machines: usize) -> Result<(Cluster, Fleet)> {
    let fleet = Fleet::built()?.conf("agent_ttl=15s");
    let cluster = Cluster::boot(Lab::unique(name)?, machines, Backing::EmbeddedStore, &fleet)?;
    Ok((cluster, fleet))
}

/// Takes an action in the view at `path`. Its confirmation must show the command.
fn act(browser: &Browser, path: &str, action: &str, command: &str) -> Result<()> {
    browser.reloads_until(path, ".actions", action)?;
    browser.activate(action)?;
    browser.shows(".command", command)?;
    browser.activate(action)?;
    browser.shows("#requested", &format!("{action} requested"))
}

fn an_open_page_explains_a_bad_release_and_lost_machines() -> Result<()> {
    let (cluster, fleet) = boot("page-live", 3)?;
    let mut page = cluster.web_page(&fleet, "alice", "operator")?;
    let browser = Browser::enter(&cluster.lab, &page.next_link()?, Scripts::Allowed)?;
    browser.sees("main", "The cluster has no units yet")?;
    browser.sees("#tolerance", "1 machine may fail")?;

    // the second release survives its rollout, and fails later
    let release = |script: &str| {
        let options = "[X-Fleet]\nInstances=2\nUpdateSettleSec=1";
        cluster.write_unit(
            "shop/web@.service",
            &format!("[Service]\nExecStart=/bin/sh -c '{script}'\n{options}\n"),
        )?;
        cluster.fleetctl("apply shop")
    };
    release("exec sleep infinity")?;
    browser.sees(".map .good", "web@2")?;
    browser.activate("Operations")?;
    release(
        "echo waiting; until [ -e /root/order ]; do sleep 0.2; done; echo no table orders; sleep 1; exit 3",
    )?;
    browser.sees("main", "update web@1.service done")?;
    browser.activate("web@1.service")?;
    browser.sees("#journal", "sh: waiting")?;
    let machine = cluster.wait_active("web@1.service")?;
    cluster.machine(&machine)?.write_file("/root/order", "")?;
    browser.sees("#journal", "sh: no table orders")?;
    browser.sees("h1", "failed")?;
    browser.sees("#events", "failed (failed): crashed")?;

    browser.activate("Overview")?;
    browser.shows("#problems", &format!("failed web@1.service on {machine}"))?;
    browser.activate("web@1.service")?;
    browser.shows("#versions summary", "by root@m1")?;
    browser.shows("#versions ins", "exit 3")?;
    browser.activate("Undo")?;
    browser.activate("Undo all of web@.service")?;
    browser.shows(".command", "fleetctl undo web@.service")?;
    browser.shows("ins", "exec sleep infinity")?;
    browser.activate("Undo")?;
    browser.sees("#versions summary", "by alice")?;
    browser.activate("Operations")?;
    browser.sees("main", "succeeded update web@.service")?;
    browser.activate("Overview")?;
    browser.sees("h1", "No problems")?;
    ensure!(
        cluster
            .fleetctl("cat web@2")?
            .contains("exec sleep infinity")
    );

    // the focus stays on its link when a row appears above it
    browser.open("/units")?;
    browser.focus("web@1.service")?;
    cluster.write_unit("api.service", SLEEP)?;
    cluster.fleetctl("start api")?;
    browser.sees("td", "api.service")?;
    let focused = browser.evaluate("document.activeElement.innerText")?;
    ensure!(focused == "web@1.service", "the focus is on {focused}");
    cluster.fleetctl("destroy api")?;
    browser.activate("Overview")?;

    // the first address in the user's file is that of m1
    cluster.machine("m1")?.kill()?;
    browser.sees("#problems", "lost m1")?;
    browser.sees("#tolerance", "no machine may fail")?;
    browser.sees(".title", "2 units running, 2 of 3 machines online")?;
    cluster.machine("m3")?.kill()?;
    browser.sees("main", "m3 no answer")?;
    drop(page);
    browser.sees("#connection", "This view is out of date")
}

#[test]
fn an_application_is_undone_and_scaled() -> Result<()> {
    let (cluster, fleet) = boot("page-sets", 1)?;
    let options = "[X-Fleet]\nInstances=1\nUpdateSettleSec=0\n";
    cluster.write_unit(
        "shop/web@.service",
        &format!("{SLEEP}Nice={{{{nice}}}}\n{options}"),
    )?;
    cluster.write_unit(
        "shop/backup.timer",
        &format!(
            "[Timer]\nOnActiveSec=1d\n{}",
            options.replace("Instances=1\n", "")
        ),
    )?;
    cluster.write_unit(
        "shop/backup.service",
        "[Service]\nType=oneshot\nExecStart=/bin/true\n",
    )?;
    cluster.fleetctl("apply --var nice=1 shop")?;
    cluster.fleetctl(&format!("apply --var nice=2 -m '{HOSTILE}' shop"))?;
    let mut page = cluster.web_page(&fleet, "alice", "operator")?;
    let browser = Browser::enter(&cluster.lab, &page.next_link()?, Scripts::Allowed)?;
    browser.activate("Applications")?;
    browser.shows("td", HOSTILE_AS_TEXT)?;
    browser.activate("shop")?;
    browser.shows("#deployment ins", "Nice=2")?;
    browser.shows("#timers", "backup.timer")?;
    act(
        &browser,
        "/sets/shop",
        "Undo",
        "fleetctl undo --set=shop --to=1",
    )?;
    browser.sees("#deployment", "succeeded Deployment 3 by alice")?;
    ensure!(cluster.fleetctl("cat web@1")?.contains("Nice=1"));

    browser.open("/units/web@/scale?to=2")?;
    browser.shows("main", "Starts web@2.service")?;
    browser.activate("Scale")?;
    browser.sees("#instances", "web@2.service")
}

#[test]
fn actions_work_without_scripts_and_texts_stay_text() -> Result<()> {
    let (cluster, fleet) = boot("page-actions", 2)?;
    let mut page = cluster.web_page(&fleet, "alice", "operator")?;
    let browser = Browser::enter(&cluster.lab, &page.next_link()?, Scripts::Blocked)?;
    take_all_actions(&cluster, &browser)?;

    let unit = r"a\x2d:b.service";
    let service = format!("ExecStart=/bin/sh -c 'echo \"{HOSTILE}\"; exec sleep infinity'");
    cluster.write_unit(
        unit,
        &format!("[Unit]\nDescription={HOSTILE}\n[Service]\n{service}\n"),
    )?;
    cluster.fleetctl(&format!("start '{unit}'"))?;
    let path = format!("/{}/metadata/rack", cluster.machine("m2")?.id());
    let patch = serde_json::json!([{ "op": "add", "path": path, "value": { "value": HOSTILE } }])
        .to_string();
    let curl =
        "curl -fsS --unix-socket /run/fleet.sock -X PATCH http://fleet/fleet/v1/machines --json";
    cluster
        .machine("m1")?
        .read(curl.split(' ').chain([patch.as_str()]))?;
    browser.open("/machines/m1/cordon")?;
    browser.type_into("input", HOSTILE)?;
    browser.activate("Cordon")?;

    let job =
        format!("[Service]\nType=oneshot\nExecStart=/bin/sh -c 'echo \"{HOSTILE}\"; sleep 1'\n");
    cluster.start("backup.service", &job)?;

    let unit_path = "/units/a%5Cx2d%3Ab.service";
    for (path, selector, text) in [
        ("/", ".map", "backup"),
        ("/jobs", "td", HOSTILE_AS_TEXT),
        ("/units/backup", "#runs", "succeeded"),
        (unit_path, "#load", "Memory"),
        ("/events?kind=cordoned", "main", HOSTILE_AS_TEXT),
        ("/machines?q=name%3Dm1", ".map", "m1 cordoned"),
        ("/machines/m1", "dl", HOSTILE_AS_TEXT),
        ("/machines/m2", "dl", HOSTILE_AS_TEXT),
        ("/machines/m2/what-if", ".command", "what-if --lose m2"),
        ("/machines/m9", "main", "The cluster has no machine m9"),
        ("/domains", "#front", "No machine serves domains"),
        ("/operations", "h1", "Operations"),
        ("/units?q=X2D&state=running", "td", unit),
        (
            "/units?q=%22%3E%3Cimg+id=injected%3E",
            "main",
            "No unit matches",
        ),
        ("/units/%3Cimg%20id=injected%3E", "main", "no unit <img"),
        (unit_path, ".title", HOSTILE_AS_TEXT),
        (unit_path, "#file", HOSTILE_AS_TEXT),
        (&format!("{unit_path}/journal"), ".journal", HOSTILE_AS_TEXT),
        (
            &format!("{unit_path}/stop"),
            ".command",
            &format!("'{unit}'"),
        ),
        (
            &format!("{unit_path}/undo"),
            "main",
            "has no earlier version",
        ),
    ] {
        browser
            .reloads_until(path, selector, text)
            .context(path.to_owned())?;
        ensure!(
            browser.count("#injected")? == 0,
            "{path} has markup of a user"
        );
        ensure!(
            browser.evaluate("document.documentElement.scrollWidth <= 390")? == true,
            "{path} is too wide for a phone"
        );
    }
    Ok(())
}

fn take_all_actions(cluster: &Cluster, browser: &Browser) -> Result<()> {
    let (unit, path) = ("db.service", "/units/db");
    cluster.write_unit(
        unit,
        &format!("{SLEEP}StateDirectory=db\n[X-Fleet]\nSticky=yes\n"),
    )?;
    cluster.fleetctl("submit db")?;
    browser.reloads_until("/units/db/start", "main", "The leader would place 1 unit")?;
    act(browser, path, "Start", "fleetctl start db.service")?;
    let first = cluster.wait_active(unit)?;
    let other = if first == "m1" { "m2" } else { "m1" };

    let before = running_units(cluster)?;
    act(browser, path, "Restart", "fleetctl restart db.service")?;
    cluster.wait_where(unit, "has another process", |_| {
        let pid = cluster.machine(&first).ok()?.main_pid(unit).ok()?;
        (pid != "0" && pid != before[unit].1).then_some(())
    })?;

    browser.activate("Move")?;
    browser.activate(other)?;
    browser.shows(".command", &format!("fleetctl move db.service {other}"))?;
    browser.shows(
        ".notice",
        "leaves the data of db.service (/var/lib/db) behind",
    )?;
    ensure!(browser.evaluate("document.querySelector('main form').checkValidity()")? == false);
    browser.evaluate("document.querySelector('[name=sticky]').click()")?;
    browser.activate("Move")?;
    wait_until_moved(cluster, unit, &first)?;
    // a drain would leave a sticky unit in place
    cluster.write_unit(unit, SLEEP)?;
    cluster.fleetctl("start --replace db")?;

    let machine = format!("/machines/{other}");
    browser.reloads_until(
        &format!("{machine}/drain"),
        "table",
        &format!("db.service {other} → {first}"),
    )?;
    act(
        browser,
        &machine,
        "Drain",
        &format!("fleetctl drain {other}"),
    )?;
    wait_until_moved(cluster, unit, other)?;
    act(
        browser,
        &machine,
        "Uncordon",
        &format!("fleetctl uncordon {other}"),
    )?;
    browser.shows("h1", "online")?;

    act(browser, path, "Stop", "fleetctl stop db.service")?;
    wait_for_state(cluster, unit, "inactive")?;
    browser.reloads_until(path, "#events", " UTC stopped db.service")
}

mod long {
    crate::support::tests! {
        an_open_page_explains_a_bad_release_and_lost_machines,
    }
}
