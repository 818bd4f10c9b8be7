//! The page of an application: its status, journal, variables and backups.

use anyhow::{Result, ensure};
use integration::Cluster;

use super::browser::{Browser, Scripts};
use super::{HOSTILE, HOSTILE_AS_TEXT, boot};
use crate::eventually::wait_for_text;

const PAGE: &str = "/sets/shop";

fn deploy(cluster: &Cluster) -> Result<()> {
    let files = [
        (
            "shop-web.service",
            "[Service]\nLoadCredential=shop.env\nEnvironmentFile=%d/shop.env\n\
             ExecStart=/bin/sh -c 'echo \"greeting $$GREETING\"; exec sleep infinity'\n\
             [X-Fleet]\nUpdateSettleSec=0\n",
        ),
        (
            "shop-db.service",
            "[Service]\nStateDirectory=shop-db\n\
             ExecStart=/bin/sh -c 'echo database ready; exec sleep infinity'\n\
             [X-Fleet]\nVolumeMode=follow\nUpdateSettleSec=0\n",
        ),
        ("credentials/shop.env", "GREETING=hello\nSECRET=hunter2\n"),
    ];
    for (name, text) in files {
        cluster.write_unit(&format!("shop/{name}"), text)?;
    }
    cluster.fleetctl("apply shop").map(drop)
}

fn fits_a_phone(browser: &Browser) -> Result<()> {
    let fits = browser.evaluate("document.documentElement.scrollWidth <= 390")?;
    ensure!(fits == true, "the page is too wide for a phone");
    ensure!(browser.count("#injected")? == 0, "a value became markup");
    Ok(())
}

fn as_operator(cluster: &Cluster, browser: &Browser) -> Result<()> {
    browser.reloads_until(PAGE, "h1", "shop working")?;
    browser.activate("Set a variable")?;
    fits_a_phone(browser)?;
    browser.type_into("[name=name]", "GREETING")?;
    browser.type_into("[name=value]", HOSTILE)?;
    browser.activate("Set")?;
    browser.reloads_until(PAGE, "#deployment", "succeeded Deployment 2 by alice")?;

    browser.activate("Journal")?;
    browser.reloads_until("/sets/shop/journal", ".journal", HOSTILE_AS_TEXT)?;
    browser.shows(".journal", "database ready")?;
    fits_a_phone(browser)?;
    browser.type_into("[name=q]", "DATABASE")?;
    browser.activate("Search")?;
    browser.shows(".journal", "database ready")?;
    ensure!(browser.shows(".journal", "greeting").is_err());

    browser.reloads_until(PAGE, "#data", "no backup")?;
    browser.activate("Backup")?;
    fits_a_phone(browser)?;
    browser.activate("Backup")?;
    browser.reloads_until(PAGE, "#data", " ago")?;
    wait_for_text(&["/var/lib/shop-db"], || {
        cluster.fleetctl("volume backups shop-db")
    })
    .map(drop)
}

fn as_viewer(browser: &Browser) -> Result<()> {
    browser.reloads_until("/sets/shop-web", "h1", "shop-web")?;
    browser.reloads_until(PAGE, "#cause", "shop-db is stopped")?;
    browser.shows("#variables", "GREETING SECRET")?;
    fits_a_phone(browser)?;
    let has_value = browser.evaluate("document.documentElement.outerHTML.includes('hunter2')")?;
    ensure!(has_value == false, "the page has a value");
    ensure!(browser.count("main .button")? == 0, "a viewer has buttons");
    for action in ["variable", "backup"] {
        browser.reloads_until(&format!("{PAGE}/{action}"), "main", "the role viewer")?;
    }
    Ok(())
}

#[test]
fn an_application_is_examined_and_changed_on_a_phone() -> Result<()> {
    let (cluster, fleet) = boot("page-application", 2)?;
    deploy(&cluster)?;
    let mut page = cluster.web_page(&fleet, "alice", "operator")?;
    let browser = Browser::enter(&cluster.lab, &page.next_link()?, Scripts::Blocked)?;
    as_operator(&cluster, &browser)?;
    drop((browser, page));

    cluster.fleetctl("stop shop-db")?;
    let mut page = cluster.web_page(&fleet, "bob", "viewer")?;
    as_viewer(&Browser::enter(
        &cluster.lab,
        &page.next_link()?,
        Scripts::Blocked,
    )?)
}
