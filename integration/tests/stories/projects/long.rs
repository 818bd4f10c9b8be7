//! One application from PyPI and one from npm, each with two commands and no edited file.

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Lab, language_image};

use crate::eventually::wait_for_text;
use crate::front::{SHOP, enable, get};
use crate::support::fleet;

/// Writes a project, and deploys it from a computer that has no engine. `image` gets the packages.
fn run(
    name: &str,
    (image, packages): (&str, &[&str]),
    files: &[(&str, &str)],
    options: &str,
    story: fn(&Cluster) -> Result<()>,
) -> Result<()> {
    let archive = language_image(image.starts_with("node"), packages)?;
    let lab = Lab::unique(name)?.with_addons()?;
    let cluster = Cluster::boot(lab, 3, Backing::EmbeddedStore, &fleet()?)?;
    let deployed = (|| {
        for machine in cluster.lab.machines() {
            machine.import_image(&archive, &format!("docker.io/library/{image}"))?;
        }
        cluster.wait_for_votes()?;
        enable(&cluster)?;
        for (path, text) in files {
            cluster.write_unit(&format!("shop/{path}"), text)?;
        }
        cluster.fleetctl(&format!(
            "convert shop --dockerfile --domain shop.example.com {options}"
        ))?;
        release(&cluster)?;
        story(&cluster)
    })();
    deployed.with_context(|| cluster.logs())
}

fn release(cluster: &Cluster) -> Result<()> {
    let script = r#"cd /root/units; program=$(command -v fleetctl); PATH=/none "$program" apply shop/deploy/shop 2>&1"#;
    let said = cluster.machine("m1")?.read(["sh", "-c", script])?;
    ensure!(said.contains("Building on m"), "{said}");
    Ok(())
}

/// Cuts the power of the machine that has a unit's data, once the data has a replica.
fn cut_power(cluster: &Cluster, unit: &str) -> Result<()> {
    if cluster.wait_active(&format!("{unit}.service"))? == "m1" {
        cluster.fleetctl("drain m1")?;
        cluster.fleetctl("uncordon m1")?;
    }
    cluster.wait_for_replicas(unit)?;
    cluster
        .machine(&cluster.wait_active(&format!("{unit}.service"))?)?
        .kill()
}

fn ask(cluster: &Cluster, arguments: &str) -> Result<String> {
    get(&cluster.lab, cluster.machine("m1")?, arguments)
}

#[test]
fn i_hate_money_and_its_worker_survive_a_release_and_a_power_cut() -> Result<()> {
    const PACKAGES: [&str; 4] = [
        "ihatemoney==7.0.1",
        "gunicorn==27.0.1",
        "psycopg2-binary==2.9.13",
        "rq",
    ];
    let requirements = PACKAGES.join("\n");
    let files = [
        ("requirements.txt", requirements.as_str()),
        (".python-version", "3.13\n"),
        (
            "Procfile",
            "release: ihatemoney db upgrade -d $VIRTUAL_ENV/lib/*/site-packages/ihatemoney/migrations\n\
             web: gunicorn ihatemoney.wsgi:application\nworker: rq worker --url $REDIS_URL\n",
        ),
        (
            "app.json",
            r#"{"env": {"SECRET_KEY": {"generator": "secret"}, "IHATEMONEY_SETTINGS_FILE_PATH": "/app/settings.py"}}"#,
        ),
        (
            "settings.py",
            "import os\nSQLALCHEMY_DATABASE_URI = os.environ['DATABASE_URL']\nSECRET_KEY = os.environ['SECRET_KEY']\n",
        ),
    ];
    run(
        "project-pypi",
        ("python:3.13-slim", &PACKAGES),
        &files,
        "--postgres --redis",
        |cluster| {
            let projects = format!("-u trip:pw {SHOP}/api/projects");
            wait_for_text(&["OK"], || ask(cluster, &format!("{SHOP}/healthcheck")))?;
            ask(
                cluster,
                &format!("{projects} -d name=trip&id=trip&password=pw&contact_email=a@example.com"),
            )?;
            ask(cluster, &format!("{projects}/trip/members -d name=ann"))?;

            cluster.write_unit("shop/jobs.py", "def greet():\n    print('a job has run')\n")?;
            release(cluster)?;
            cut_power(cluster, "shop-redis")?;
            wait_for_text(&["ann"], || {
                ask(cluster, &format!("{projects}/trip/members"))
            })?;
            let enqueue = "exec web sh -c 'rq enqueue --url $REDIS_URL jobs.greet'";
            wait_for_text(&["Enqueued"], || cluster.fleetctl(enqueue))?;
            wait_for_text(&["a job has run"], || {
                cluster.fleetctl("journal -n 100 worker")
            })
            .map(drop)
        },
    )
}

#[test]
fn node_red_keeps_its_flows_in_a_release_and_a_power_cut() -> Result<()> {
    let files = [(
        "package.json",
        r#"{"scripts": {"start": "node-red --userDir data"}, "dependencies": {"node-red": "4.0.9"}, "engines": {"node": "20.x"}}"#,
    )];
    run(
        "project-npm",
        ("node:20-slim", &["node-red@4.0.9"]),
        &files,
        "--uploads data",
        |cluster| {
            let flows = || ask(cluster, &format!("{SHOP}/flows"));
            wait_for_text(&["[]"], flows)?;
            ask(
                cluster,
                &format!(r#"{SHOP}/flows --json [{{"id":"a","type":"tab","label":"orders"}}]"#),
            )?;

            cluster.write_unit("shop/README", "a release\n")?;
            release(cluster)?;
            wait_for_text(&["orders"], flows)?;
            cut_power(cluster, "shop-web@1")?;
            wait_for_text(&["orders"], flows).map(drop)
        },
    )
}
