//! "I Hate Money", an application from PyPI, from its directory to HTTPS without an edited unit.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, vendored};

use super::{SHOP, enable, get};
use crate::eventually::wait_for_text;
use crate::support::{run_story, stderr_of};

const PROJECT: [(&str, &str); 3] = [
    (
        "Procfile",
        "release: ihatemoney db upgrade -d vendor/ihatemoney/migrations\n\
     web: gunicorn ihatemoney.wsgi:application\n",
    ),
    (
        ".env",
        "IHATEMONEY_SETTINGS_FILE_PATH=/proc/self/cwd/settings.py\nSECRET_KEY=story\n",
    ),
    (
        "settings.py",
        "import os\nSQLALCHEMY_DATABASE_URI = os.environ['DATABASE_URL']\n\
     SECRET_KEY = os.environ['SECRET_KEY']\n",
    ),
];

fn build(cluster: &Cluster, application: &str) -> Result<()> {
    let packages = [application, "gunicorn==27.0.1", "psycopg2-binary==2.9.13"];
    cluster.write_unit("money/requirements.txt", &packages.join("\n"))?;
    let (m1, vendor) = (cluster.machine("m1")?, "/root/units/money/vendor");
    m1.copy_tool(&vendored(&packages)?, "/root/built")?;
    m1.read(["rm", "-rf", vendor])?;
    m1.read(["cp", "-rH", "/root/built", vendor]).map(drop)
}

fn release(cluster: &Cluster) -> Result<()> {
    let applied = cluster.try_fleetctl("--strict apply money/deploy/money")?;
    ensure!(applied.status.success(), "{}", stderr_of(&applied));
    Ok(())
}

fn a_real_application_is_migrated_survives_a_power_cut_and_is_restored() -> Result<()> {
    run_story("procfile", 3, Backing::EmbeddedStore, |cluster| {
        let (m1, m2) = (cluster.machine("m1")?, cluster.machine("m2")?);
        let ask = |rest: &str| {
            get(
                &cluster.lab,
                m1,
                &format!("-u trip:pw {SHOP}/api/projects{rest}"),
            )
        };
        cluster.fleetctl("cluster network enable --closed --yes")?;
        enable(cluster)?;
        for (name, text) in PROJECT {
            cluster.write_unit(&format!("money/{name}"), text)?;
        }
        build(cluster, "ihatemoney==6.1.5")?;
        cluster.fleetctl("convert money --domain shop.example.com --postgres")?;
        release(cluster)?;
        wait_for_text(&["OK"], || {
            get(&cluster.lab, m1, &format!("{SHOP}/healthcheck"))
        })?;
        ask(" -d name=trip&id=trip&password=pw&contact_email=a@example.com")?;
        ask("/trip/members -d name=ann")?;
        ask("/trip/bills -d date=2026-01-01&what=tea&payer=1&payed_for=1&amount=3")?;

        build(cluster, "ihatemoney==7.0.1")?;
        release(cluster)?;
        ensure!(ask("/trip/bills")?.contains("bill_type"), "not migrated");
        ask("/trip/members -d name=bob")?;

        cluster.fleetctl("move money-db m2")?;
        cluster.wait_for_replicas("money-db")?;
        m2.kill()?;
        wait_for_text(&["bob"], || ask("/trip/members"))?;
        m2.boot()?;
        cluster.wait_for_votes()?;

        cluster.fleetctl("undo --set money --with-data")?;
        ensure!(!wait_for_text(&["tea"], || ask("/trip/bills"))?.contains("bill_type"));
        ensure!(!wait_for_text(&["ann"], || ask("/trip/members"))?.contains("bob"));
        Ok(())
    })
}

mod long {
    crate::support::tests! {
        a_real_application_is_migrated_survives_a_power_cut_and_is_restored,
    }
}
