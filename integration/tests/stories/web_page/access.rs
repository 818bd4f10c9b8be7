//! Who may use the page: one browser of one local user, with the role of the certificate.

use anyhow::{Context, Result, ensure};

use super::boot;
use crate::support::{SLEEP, ensure_undisturbed, running_units};

#[test]
fn other_users_other_sites_and_viewers_change_nothing() -> Result<()> {
    let (cluster, fleet) = boot("page-access", 1)?;
    cluster.start("db.service", SLEEP)?;
    let before = running_units(&cluster)?;
    let request = |user: u32, status: u16, arguments: &str| {
        let mut curl = cluster.lab.command("setpriv");
        curl.arg(format!("--reuid={user}"))
            .args(["curl", "-qsSi", "--noproxy", "*"]);
        let output = curl.args(arguments.split(' ')).output()?;
        let response = String::from_utf8(output.stdout)?;
        ensure!(
            response.starts_with(&format!("HTTP/1.1 {status} ")),
            "{arguments}: {response}"
        );
        Ok(response)
    };
    let enter = |link: &str| {
        let response = request(0, 303, link)?;
        let cookie = response
            .split([' ', ';'])
            .find(|word| word.starts_with("flotilla-"));
        let (site, _) = link.split_once("/enter/").context("not a link")?;
        anyhow::Ok((
            site.to_owned(),
            format!("-b {} {site}", cookie.context("no cookie")?),
        ))
    };

    let mut page = cluster.web_page(&fleet, "alice", "operator")?;
    let link = page.next_link()?;
    let (site, session) = enter(&link)?;
    let view = request(0, 200, &format!("{session}/units/db"))?;
    ensure!(
        view.contains("default-src 'none'") && view.contains("class=\"button\""),
        "{view}"
    );
    request(0, 403, &link)?;
    request(0, 403, &site)?;
    request(65534, 403, &session)?;
    request(0, 403, &format!("{session} -H Host:other.example"))?;
    request(
        0,
        404,
        &format!("{session}/../v2/cluster/backup --path-as-is"),
    )?;
    for origin in ["", "null", "http://other.example", "http://127.0.0.1:1"] {
        request(
            0,
            403,
            &format!("{session}/units/db/stop -X POST -H Origin:{origin}"),
        )?;
    }
    let direct = "curl -sS --unix-socket /run/fleet.sock -X POST -H Origin:null http://fleet/fleet/ui/units/db/stop";
    ensure!(
        cluster
            .machine("m1")?
            .read(direct.split(' '))?
            .contains("\"code\":403")
    );
    let stranger = format!(
        "--http1.1 -k https://{}:7443/fleet/ui/",
        cluster.machine("m1")?.address()
    );
    request(0, 401, &stranger)?;

    let mut page = cluster.web_page(&fleet, "bob", "viewer")?;
    let (site, session) = enter(&page.next_link()?)?;
    for path in ["/units/db", "/machines/m1"] {
        let view = request(0, 200, &format!("{session}{path}"))?;
        ensure!(!view.contains("button"), "{view}");
    }
    for path in ["/units/db/stop", "/units/db/restart", "/machines/m1/drain"] {
        request(0, 403, &format!("{session}{path}"))?;
        let refusal = request(0, 403, &format!("{session}{path} -X POST -H Origin:{site}"))?;
        ensure!(refusal.contains("needs the role operator"), "{refusal}");
    }
    ensure!(
        cluster
            .fleetctl("list-unit-files --no-legend --fields=dstate")?
            .trim()
            == "launched"
    );
    ensure_undisturbed(&cluster, &before)
}
