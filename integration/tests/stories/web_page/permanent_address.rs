//! The page at its permanent address: links, sessions, and their end.

use std::io::Read;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Fleet, Lab, wait_for};

use super::browser::{Browser, Scripts, TIMEOUT};
use crate::eventually::wait_for_text;
use crate::front;
use crate::support::{SLEEP, ensure_failed_with};

/// The first machine of a lab.
const SITE: &str = "http://10.99.0.11:7444";

fn boot(name: &str, machines: usize, url: &str) -> Result<Cluster> {
    let fleet = Fleet::built()?
        .conf("agent_ttl=15s")
        .conf("web_listen=0.0.0.0:7444");
    let fleet = fleet.conf(format!("web_url={url}"));
    Cluster::boot(Lab::unique(name)?, machines, Backing::EmbeddedStore, &fleet)
}

fn link(cluster: &Cluster, arguments: &str) -> Result<String> {
    let link = cluster.fleetctl(&format!("cluster user sign-in {arguments}"))?;
    Ok(link.trim().to_owned())
}

#[test]
fn an_admin_renews_their_login_and_signs_in_through_each_front() -> Result<()> {
    const URL: &str = "https://fleet.example.com";
    let fleet = Fleet::built()?.conf(format!("web_url={URL}"));
    let cluster = Cluster::boot(
        Lab::unique("page-front")?,
        2,
        Backing::EmbeddedStore,
        &fleet,
    )?;
    front::enable(&cluster)?;
    let wrong = cluster.try_fleetctl("cluster front set other.example.com --web-ui")?;
    ensure_failed_with(&wrong, "set web_url=https://other.example.com")?;
    cluster.write_unit("own.caddy", "header X-Own yes")?;
    for option in [
        "--web-ui",
        "--web-ui",
        "--directives own.caddy --access-log yes",
    ] {
        cluster.fleetctl(&format!("cluster front set fleet.example.com {option}"))?;
    }
    let directives = cluster.fleetctl("cluster front cat fleet.example.com")?;
    ensure!(directives.lines().count() == 2, "{directives}");

    cluster.fleetctl("cluster user add alice --role admin --expires 1d")?;
    cluster.fleetctl("--cluster ./alice.json cluster user renew alice --expires 90d")?;
    let link = wait_for("a link for the new certificate", TIMEOUT, || {
        cluster.fleetctl("--cluster ./alice.json cluster user sign-in alice")
    })?;
    let (lab, m1, m2) = (&cluster.lab, cluster.machine("m1")?, cluster.machine("m2")?);
    wait_for("the certificate", TIMEOUT, || {
        front::get(lab, m1, link.trim())
    })?;
    let log = || cluster.fleetctl("journal --domain fleet.example.com");
    wait_for_text(&["/sign-in/REDACTED"], log)?;
    let secret = link.trim().rsplit('/').next().unwrap_or_default();
    ensure!(
        !m1.read(["journalctl"])?.contains(secret),
        "the link is in the journal"
    );
    ensure!(
        front::get(lab, m1, URL).is_err(),
        "a stranger gets the overview"
    );
    // the form has no fields, so its body is empty
    let sign_in = format!("-d @/dev/null -H Origin:{URL} -c cookies {}", link.trim());
    front::get(lab, m1, &sign_in)?;
    let overview = || front::get(lab, m2, &format!("-b cookies {URL}"));
    wait_for_text(&["alice"], overview)?;

    // the status names a machine without the web UI, and units that the web UI hides
    let status = || cluster.fleetctl("cluster front");
    ensure!(!status()?.contains("web UI"), "{}", status()?);
    let forget = "sed -i /^web_url/d /etc/fleet/fleet.conf && systemctl restart fleet";
    m2.read(["sh", "-c", forget])?;
    wait_for_text(&["10.99.0.12 does not serve the web UI"], status)?;
    let unit = format!("{SLEEP}[X-Fleet]\nPort=http:auto\nDomain=fleet.example.com\n");
    cluster.start("blog.service", &unit)?;
    wait_for_text(&["the web UI answers in place of the units"], status).map(drop)
}

/// curl takes the place of the proxy.
#[test]
fn a_link_admits_one_browser_until_its_user_is_removed() -> Result<()> {
    const URL: &str = "https://fleet.example.com";
    let cluster = boot("page-sign-in", 1, URL)?;
    cluster.start("db.service", SLEEP)?;
    let curl = |arguments: &str| {
        let mut curl = cluster.lab.command("curl");
        curl.args(["-qsSiN", "--noproxy", "*", "--max-time", "120"]);
        curl.args(format!("{SITE}{arguments}").split(' '));
        curl
    };
    let request = |status: u16, arguments: &str| {
        let response = String::from_utf8(curl(arguments).output()?.stdout)?;
        let is_expected = response.starts_with(&format!("HTTP/1.1 {status} "));
        ensure!(
            is_expected && response.contains("default-src 'none'"),
            "{arguments}: {response}"
        );
        Ok(response)
    };
    let path = |arguments| anyhow::Ok(link(&cluster, arguments)?.replace(URL, ""));
    let form = format!("-X POST -H Origin:{URL}");
    let enter = |link: &str| {
        let response = request(303, &format!("{link} {form}"))?;
        ensure!(
            response.contains("HttpOnly; SameSite=Lax; Secure"),
            "{response}"
        );
        let cookie = response
            .split([' ', ';'])
            .find(|it| it.starts_with("__Host-"));
        anyhow::Ok(format!("-b {}", cookie.context("no cookie")?))
    };
    cluster.fleetctl("cluster user add alice --role operator")?;
    cluster.fleetctl("cluster user add bob --role viewer")?;

    // a link is no cookie, and a preview does not use it up
    let (link, brief) = (path("alice")?, path("alice --expires 1")?);
    request(403, "/units/db")?;
    request(
        403,
        &format!("/ -b __Host-flotilla={}", link.replace("/sign-in/", "")),
    )?;
    request(200, &link)?;
    request(
        403,
        &format!("{link} -X POST -H Origin:https://shop.example.com"),
    )?;
    let alice = enter(&link)?;
    request(403, &format!("{link} {form}"))?;
    wait_for("the link to expire", TIMEOUT, || request(403, &brief))?;

    request(404, &format!("/fleet/v1/units {alice}"))?;
    for origin in ["", "null", "https://shop.example.com", SITE] {
        request(
            403,
            &format!("/units/db/stop {alice} -X POST -H Origin:{origin}"),
        )?;
    }
    let bob = enter(&path("bob")?)?;
    let refusal = request(403, &format!("/units/db/stop {bob} {form}"))?;
    ensure!(refusal.contains("needs the role operator"), "{refusal}");
    cluster.fleetctl("--cluster bob.json cluster user sign-in bob")?;
    let refusal = cluster.try_fleetctl("--cluster bob.json cluster user sign-in alice")?;
    ensure!(String::from_utf8(refusal.stderr)?.contains("needs the role admin"));
    request(303, &format!("/sign-out {bob} {form}"))?;
    request(403, &format!("/ {bob}"))?;

    // the removal ends even an open stream, and a new user of that name inherits nothing
    request(303, &format!("/units/db/restart {alice} {form}"))?;
    let selection = format!("lines=1&machines={}", cluster.machine("m1")?.id());
    let mut stream = curl(&format!(
        "/units/db.service/journal/follow?{selection} {alice}"
    ));
    let mut stream = stream.stdout(Stdio::piped()).spawn()?;
    let mut status = [0; 12];
    stream
        .stdout
        .as_mut()
        .context("no output")?
        .read_exact(&mut status)?;
    ensure!(status == *b"HTTP/1.1 200", "{}", status.escape_ascii());
    cluster.fleetctl("cluster user remove alice")?;
    ensure!(stream.wait_with_output()?.status.success());
    cluster.fleetctl("cluster user add alice --role operator --file again.json")?;
    request(403, &format!("/ {alice}")).map(drop)
}

fn a_browser_signs_in_and_sees_what_a_release_has_changed() -> Result<()> {
    let cluster = boot("page-address", 3, SITE)?;
    let unit = format!("{SLEEP}[X-Fleet]\nInstances=2\nPort=80\nFiles=app.py\nUpdateSettleSec=0\n");
    cluster.write_unit("shop/web@.service", &unit)?;
    for message in ["First", "Repair-the-cart"] {
        cluster.write_unit("shop/app.py", message)?;
        cluster.fleetctl(&format!("apply -m {message} shop"))?;
    }
    cluster.fleetctl("cluster user add alice --role operator")?;
    let browser = Browser::enter(&cluster.lab, &link(&cluster, "alice")?, Scripts::Allowed)?;
    browser.activate("Sign in")?;
    browser.shows(".user", "alice")?;
    browser.reloads_until("/sets/shop", "#addresses", "web.fleet.internal")?;
    browser.shows("#deployment li", "app.py changed")?;
    browser.reloads_until("/units/web@", "#versions summary", "Repair-the-cart")?;
    browser.shows("#versions li", "app.py changed")?;
    ensure!(browser.count("#versions .diff")? == 0);

    // the session outlasts the store
    for name in ["m2", "m3"] {
        cluster.machine(name)?.kill()?;
    }
    browser.reloads_until("/", "h1", "store does not answer")?;
    browser.activate("Sign out")?;
    browser.shows("main", "You are not signed in")
}

mod long {
    crate::support::tests! {
        a_browser_signs_in_and_sees_what_a_release_has_changed,
    }
}
