//! The tutorial's application breaks in ordinary ways, and `fleetctl status DOMAIN` names each cause.

use anyhow::{Context, Result, ensure};
use integration::{Backing, Cluster, Machine, wait_for};

use crate::eventually::{TIMEOUT, wait_for_text};
use crate::support::{copy_unit_files, edit, run_story};

const DIRECTORY: &str = "accounts/deploy/accounts";
const SCREEN_LINES: usize = 23;

/// Writes a certificate with its key that expires in a few seconds.
const SHORT_CERTIFICATE: &str = r#"
cd /root && rm -rf short && mkdir short && cd short && touch index
printf '[ca]\ndefault_ca=own\n[own]\ndatabase=index\nnew_certs_dir=.\nrand_serial=yes\ndefault_md=sha256\npolicy=any\ncopy_extensions=copy\n[any]\ncommonName=supplied\n' >conf
openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=example.com \
    -addext subjectAltName=DNS:example.com -keyout key -out request
openssl ca -batch -notext -config conf -selfsign -keyfile key -in request -out certificate \
    -enddate "$(date -u -d '+15 seconds' +%y%m%d%H%M%SZ)"
fleetctl cluster front set example.com --certificate certificate key
"#;

/// Fills the database's volume, but only if that is a file system of its own.
const FILL_VOLUME: &str = r#"
cd "$STATE_DIRECTORY" && [ "$(findmnt -no FSTYPE --mountpoint "$PWD" | tail -n 1)" = btrfs ] || exit 1
for size in 64 8 1; do while fallocate -l ${size}M "$(mktemp -p . ballast.XXXXXX)"; do :; done; done; sync -f .
"#;

/// Deploys the application as the tutorial does.
pub(crate) fn deploy(cluster: &Cluster) -> Result<()> {
    copy_unit_files(cluster, "examples/django")?;
    let copy = "cd /root/units && cp -r examples/django/app accounts && echo SITE=example.com >accounts/.env";
    shell(cluster.machine("m1")?, copy)?;
    crate::front::enable(cluster)?;
    cluster.fleetctl("convert accounts --domain example.com --postgres")?;
    let database = format!("{DIRECTORY}/accounts-db.service");
    edit(cluster, &database, "VolumeSize=2G", "VolumeSize=400M")?;
    cluster.fleetctl(&format!("apply {DIRECTORY}")).map(drop)
}

fn shell(machine: &Machine, script: &str) -> Result<String> {
    machine.read(["sh", "-ec", script])
}

fn on_all(cluster: &Cluster, script: &str) -> Result<()> {
    let mut machines = cluster.lab.machines().iter();
    machines.try_for_each(|machine| shell(machine, script).map(drop))
}

fn sql(cluster: &Cluster, statement: &str) -> Result<String> {
    cluster.fleetctl(&format!("exec db psql -c \"{statement}\""))
}

/// What a terminal of 80 columns shows, whatever the exit code.
fn screen(cluster: &Cluster, arguments: &str) -> Result<String> {
    let command = format!("stty cols 80 rows 24; NO_COLOR=1 TERM=dumb fleetctl {arguments}");
    let output = cluster
        .machine("m1")?
        .run(["script", "-qc", &command, "/dev/null"])?;
    Ok(String::from_utf8(output.stdout)?.replace('\r', ""))
}

/// Waits until the status has a state, and its first cause has all `parts`. Returns that cause.
fn names_cause(cluster: &Cluster, state: &str, parts: &[&str]) -> Result<String> {
    let (text, cause) = wait_for(&format!("{state}: {parts:?}"), TIMEOUT, || {
        let text = screen(cluster, "status example.com").map_err(|error| error.to_string())?;
        let lines = text
            .lines()
            .take_while(|line| !line.is_empty() && !line.starts_with("Also"));
        let cause = Vec::from_iter(lines.flat_map(str::split_whitespace)).join(" ");
        let is_named = parts.iter().all(|part| cause.contains(part));
        if is_named && cause.starts_with(&format!("accounts: {state}")) {
            Ok((text, cause))
        } else {
            Err(text)
        }
    })?;
    println!("{text}");
    let rows: usize = text
        .lines()
        .map(|line| line.chars().count().div_ceil(80).max(1))
        .sum();
    ensure!(rows <= SCREEN_LINES, "more than a screen:\n{text}");
    Ok(cause)
}

/// Runs the first command that a cause recommends.
fn mend(cluster: &Cluster, cause: &str) -> Result<()> {
    let (_, rest) = cause.split_once("\"fleetctl ").context("no command")?;
    cluster.fleetctl(rest.split('"').next().unwrap_or_default())?;
    works(cluster)
}

fn works(cluster: &Cluster) -> Result<()> {
    wait_for("a working application", TIMEOUT, || {
        let status = cluster
            .try_fleetctl("status example.com")
            .map_err(|it| it.to_string())?;
        let text = String::from_utf8_lossy(&status.stdout).into_owned();
        status.status.success().then_some(()).ok_or(text)
    })
}

fn operators_mistakes(cluster: &Cluster) -> Result<()> {
    cluster.fleetctl("stop accounts-db")?;
    let cause = names_cause(cluster, "failing", &["accounts-db is stopped"])?;
    ensure!(cluster.try_fleetctl("status accounts")?.status.code() == Some(3));
    ensure!(
        screen(cluster, "status")?.contains("failing  https://example.com  accounts-db is stopped")
    );
    mend(cluster, &cause)?;

    cluster.fleetctl("stop --set accounts")?;
    mend(
        cluster,
        &names_cause(cluster, "stopped", &["All units of accounts are stopped"])?,
    )?;

    on_all(cluster, "systemctl stop 'accounts-web@*'")?;
    mend(
        cluster,
        &names_cause(
            cluster,
            "failing",
            &["accounts-web was stopped on machine m"],
        )?,
    )?;

    cluster.fleetctl("cordon m1 m2 m3")?;
    cluster.fleetctl("unload 'accounts-web@*'")?;
    cluster.fleetctl("start --no-block web")?;
    names_cause(
        cluster,
        "failing",
        &["accounts-web has no machine", "cordoned"],
    )?;
    cluster.fleetctl("uncordon m1 m2 m3")?;
    works(cluster)
}

fn faults_of_the_program(cluster: &Cluster) -> Result<()> {
    sql(cluster, "ALTER ROLE app PASSWORD 'other'")?;
    names_cause(
        cluster,
        "failing",
        &["get HTTP 500", "password authentication failed"],
    )?;
    cluster.fleetctl("restart db")?;
    works(cluster)?;

    sql(cluster, "ALTER TABLE auth_user RENAME TO gone")?;
    names_cause(
        cluster,
        "failing",
        &["relation \"auth_user\" does not exist"],
    )?;
    sql(cluster, "ALTER TABLE gone RENAME TO auth_user")?;

    // gunicorn logs several errors of its own after the exception
    let package = "/usr/lib/python3/dist-packages/whitenoise";
    on_all(
        cluster,
        &format!(
            "mount -t tmpfs none {package}; systemctl try-restart --no-block 'accounts-web@*'"
        ),
    )?;
    names_cause(
        cluster,
        "failing",
        &["accounts-web", "No module named 'whitenoise.middleware'"],
    )?;
    on_all(cluster, &format!("umount {package}"))?;
    works(cluster)?;

    edit(cluster, "accounts/urls.py", "import admin", "import admn")?;
    ensure!(cluster.fleetctl(&format!("apply {DIRECTORY}")).is_err());
    names_cause(
        cluster,
        "degraded",
        &["Deployment 2 has failed", "cannot import name 'admn'"],
    )?;
    edit(cluster, "accounts/urls.py", "import admn", "import admin ")?;
    cluster.fleetctl(&format!("apply {DIRECTORY}"))?;
    works(cluster)
}

fn faults_of_the_front(cluster: &Cluster) -> Result<()> {
    shell(cluster.machine("m1")?, SHORT_CERTIFICATE)?;
    names_cause(
        cluster,
        "failing",
        &["The certificate of example.com has expired"],
    )?;
    cluster.fleetctl("cluster front set example.com --certificate /dev/null")?;
    works(cluster)?;

    cluster.fleetctl("cluster front disable --yes")?;
    mend(
        cluster,
        &names_cause(cluster, "failing", &["the front is off"])?,
    )
}

/// Commands take the names that users think of, and a stop takes only the exact one.
fn names_work(cluster: &Cluster) -> Result<()> {
    let both = ["Booting worker", "database system is ready"];
    wait_for_text(&both, || {
        cluster.fleetctl("journal -u example.com --since yesterday")
    })?;
    ensure!(!cluster.fleetctl("journal -xeu web")?.contains(both[1]));
    let json: serde_json::Value =
        serde_json::from_str(&cluster.fleetctl("status -o json accounts")?)?;
    ensure!(json["domains"][0]["visit"]["status"] == 200, "{json:#}");
    ensure!(
        screen(cluster, "stop web")?.contains("did you mean \"fleetctl stop 'accounts-web@*'\"?")
    );
    ensure!(
        cluster
            .fleetctl("why accounts")?
            .starts_with("accounts: working")
    );
    println!("{}", screen(cluster, "status example.com")?);
    Ok(())
}

#[test]
fn the_first_screen_names_the_cause_of_each_ordinary_fault() -> Result<()> {
    run_story("status", 3, Backing::EmbeddedStore, |cluster| {
        cluster.wait_for_votes()?;
        deploy(cluster)?;
        works(cluster)?;
        names_work(cluster)?;
        operators_mistakes(cluster)?;
        faults_of_the_program(cluster)?;
        faults_of_the_front(cluster)?;

        cluster.write_unit("fill.sh", FILL_VOLUME)?;
        cluster.fleetctl("exec db sh <fill.sh")?;
        // the site fails only once the database needs more room
        names_cause(
            cluster,
            "",
            &["/var/lib/accounts-db is full", "VolumeSize="],
        )
        .map(drop)
    })
}
