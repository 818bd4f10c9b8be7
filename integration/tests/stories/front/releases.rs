//! `UpdateOrder=blue-green`, and what a site needs around its releases.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster};

use super::{SERVER, SHOP, application, enable, get, loses_no_request};
use crate::eventually::{wait_for_output, wait_for_text};
use crate::support::{ensure_failed_with, run_story};

const UPLOADS: &str = "VolumeMode=follow\nVolumeShared=yes\n[Service]\nStateDirectory=uploads\n\
    ExecStartPre=sh -c 'echo %i >>/var/lib/uploads/starts'\n";

fn write_site(cluster: &Cluster, set: &str, version: &str, options: &str) -> Result<()> {
    let unit = application(version, "shop.example.com");
    cluster.write_unit(&format!("{set}/server.py"), SERVER)?;
    let text = format!("{unit}Instances=2\nUpdateOrder=blue-green\n{options}");
    cluster.write_unit(&format!("{set}/{set}@.service"), &text)
}

#[test]
fn a_site_with_uploads_is_released_and_handed_over_without_a_gap() -> Result<()> {
    run_story("blue-green", 1, Backing::EmbeddedStore, |cluster| {
        let (lab, m1) = (&cluster.lab, cluster.machine("m1")?);
        let expect = |text| wait_for_text(&[text], || get(lab, m1, SHOP)).map(drop);
        enable(cluster)?;
        write_site(cluster, "shop", "v1", UPLOADS)?;
        cluster.fleetctl("apply shop")?;
        cluster.write_unit("down.html", "Back {env.HOME} soon")?;
        cluster.fleetctl(
            "cluster front set shop.example.com --access-log yes --error-page down.html",
        )?;
        expect("v1")?;
        loses_no_request(lab, || {
            write_site(cluster, "shop", "bad", UPLOADS)?;
            ensure_failed_with(&cluster.try_fleetctl("apply shop")?, "HTTP 500")?;
            write_site(cluster, "shop", "v2", UPLOADS)?;
            cluster.fleetctl("apply shop")?;
            ensure!(get(lab, m1, SHOP)?.starts_with("v2"));
            let starts = cluster.fleetctl("exec shop sort -u /var/lib/uploads/starts")?;
            ensure!(starts.trim() == "1\n2\nstand-in-1\nstand-in-2", "{starts}");
            write_site(cluster, "next", "v3", "DomainFrom=shop\n")?;
            cluster.fleetctl("apply next")?;
            expect("v3")?;
            cluster.fleetctl("destroy --set shop").map(drop)
        })?;
        wait_for_output(
            cluster,
            "journal --domain shop.example.com",
            "handled request",
        )?;
        cluster.fleetctl("stop next@1 next@2")?;
        wait_for_text(&["Back {env.HOME} soon"], || {
            get(lab, m1, &format!("--no-fail {SHOP}"))
        })
        .map(drop)
    })
}
