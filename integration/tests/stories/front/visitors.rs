//! The cluster knows what visitors get.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster};

use super::routing::expect;
use super::{SHOP, enable};
use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{ensure_failed_with, run_story, shell, stderr_of};

const FAULT: &str = "WARNING: https://shop.example.com fails most requests";

/// Writes an application whose front page has this status while its database runs.
fn write_shop(cluster: &Cluster, status: u16) -> Result<()> {
    cluster.write_unit("shop/shop.py", include_str!("shop.py"))?;
    cluster.write_unit(
        "shop/db.service",
        "[Service]\nExecStart=/bin/sleep infinity\nRuntimeDirectory=shop-db\n\
         [X-Fleet]\nUpdateSettleSec=0\n",
    )?;
    cluster.write_unit(
        "shop/web.service",
        &format!(
            "[Unit]\nAfter=db.service\n\
             [Service]\nExecStart=/usr/bin/python3 /opt/fleet/%N/shop.py {status}\nStandardError=null\n\
             [X-Fleet]\nFiles=shop.py\nMachineOf=db.service\nPort=http:auto\nUpdateSettleSec=0\n\
             Domain=shop.example.com shop.example.com/api http://logged.test\n\
             HealthCheck=http://localhost:${{PORT_HTTP}}/up\n"
        ),
    )
}

fn wait_for_page(cluster: &Cluster, path: &str, texts: &[&str]) -> Result<String> {
    let request = format!("curl -sSL --unix-socket /run/fleet.sock http://fleet/{path}");
    wait_for_text(texts, || shell(cluster, "m1", &request))
}

#[test]
fn requests_are_counted_and_only_a_broken_site_is_a_problem() -> Result<()> {
    run_story("front-visitors", 2, Backing::EmbeddedStore, |cluster| {
        enable(cluster)?;
        write_shop(cluster, 200)?;
        let said = cluster.fleetctl("--strict apply shop")?;
        ensure!(said.contains(&format!("Serving {SHOP}\n")), "{said}");

        // no request has failed yet
        cluster.fleetctl("stop db")?;
        let home = wait_for_page(cluster, "fleet/ui/", &["it is missing for"])?;
        ensure!(!home.contains("No problems"), "{home}");
        cluster.fleetctl("start db")?;

        // the access log of one site must not end the counts of the others
        cluster.fleetctl("cluster front set logged.test --access-log yes")?;

        // `apply` has made one request for each domain
        expect(cluster, "m1", &format!("{SHOP}/api/slow?secret"), "200")?;
        let socket =
            format!("--http1.1 -i -H Connection:Upgrade -H Upgrade:websocket {SHOP}/api/socket");
        // curl fails when the server closes the socket; the counts show that it was open
        _ = super::get(&cluster.lab, cluster.machine("m1")?, &socket);
        for front in ["m1", "m2"] {
            expect(cluster, front, &format!("{SHOP}/bug[1-20]"), "500")?;
        }
        expect(cluster, "m1", "http://invented.example.com", "404")?;
        let counts = "list-domains --fields=url,requests,errors,slow";
        wait_for_output(cluster, counts, "/api\t3\t\t0\t1\n")?;
        wait_for_output(cluster, "list-domains --fields=url,errors", "\t40\n")?;
        let errors = format!("fleet_front_server_errors_total{{domain=\"{SHOP}\"}} 20\n");
        ensure!(!wait_for_page(cluster, "metrics", &[&errors])?.contains("invented"));
        wait_for_page(
            cluster,
            "fleet/ui/domains",
            &["Server errors", "40 in the last hour"],
        )?;
        expect(cluster, "m1", "http://logged.test/noted", "200")?;
        let journal = wait_for_text(&["/noted"], || {
            cluster.machine("m1")?.journal("fleet:front.service")
        })?;
        ensure!(!journal.contains("/bug"), "{journal}");
        ensure!(!shell(cluster, "m1", "cat /run/fleet-front/requests.log")?.contains("secret"));
        let status = wait_for_text(&["only some paths fail"], || {
            cluster.fleetctl("cluster status")
        })?;
        ensure!(!status.contains(FAULT), "{status}");

        cluster.fleetctl("stop db")?;
        wait_for_output(cluster, "why db", "stopped on request")?;
        // the errors have ended, so this one visitor decides
        expect(cluster, "m2", SHOP, "500")?;
        let cause = "visitors get HTTP 500; db.service, which it starts after, is stopped";
        wait_for_output(cluster, "cluster status", &format!("{FAULT}: {cause}"))?;
        cluster.fleetctl("start db")?;
        wait_for_text(&["repaired"], || {
            let status = cluster.fleetctl("cluster status")?;
            ensure!(!status.contains(FAULT), "{status}");
            Ok("repaired".to_owned())
        })?;

        let hang = |command| cluster.fleetctl(&format!("exec db {command} /run/shop-db/hang"));
        hang("touch")?;
        let impatient = super::get(
            &cluster.lab,
            cluster.machine("m1")?,
            &format!("-m 2 {SHOP}"),
        );
        ensure!(impatient.is_err(), "{impatient:?}");
        let silence = format!("{FAULT}: visitors get no response");
        wait_for_output(cluster, "cluster status", &silence)?;
        hang("rm")?;

        write_shop(cluster, 400)?;
        let warning = "answered with HTTP 200 before this deployment, and now with HTTP 400";
        ensure_failed_with(&cluster.try_fleetctl("--strict apply shop")?, warning)?;
        let again = cluster.try_fleetctl("--strict apply shop")?;
        let said = stderr_of(&again);
        ensure!(
            again.status.success() && said.contains("visitors get HTTP 400"),
            "{said}"
        );
        ensure!(!String::from_utf8(again.stdout)?.contains("Serving"));

        write_shop(cluster, 302)?;
        let circle = "visitors get too many redirects";
        let said = stderr_of(&cluster.try_fleetctl("apply shop")?);
        ensure!(said.contains(circle), "{said}");
        wait_for_output(cluster, "cluster status", &format!("{FAULT}: {circle}"))?;
        Ok(())
    })
}
