//! Other people's tools can use the description of the API, and fleetd answers as it says.

use anyhow::{Result, ensure};
use integration::{Backing, Cluster, api_tools};

use crate::support::{cluster, copy_unit_files, guide, stderr_of};

fn boot(name: &str) -> Result<Cluster> {
    let tools = api_tools()?;
    let cluster = cluster(name, 3, Backing::EmbeddedStore)?;
    cluster
        .machine("m1")?
        .copy_tool(&tools, "/root/units/venv")?;
    Ok(cluster)
}

#[test]
fn a_generated_client_deploys_and_reads_logs() -> Result<()> {
    guide::follow(&boot("api-client")?, "guides/api.md")
}

fn no_answer_contradicts_the_description() -> Result<()> {
    // Schemathesis needs TCP, and the ports of fleet.socket refuse some routes. It reads first,
    // while the shop is intact.
    const FUZZ: &str = "cd /root/units
        systemd-run --socket-property=ListenStream=127.0.0.1:8099 \
            /lib/systemd/systemd-socket-proxyd /run/fleet.sock
        for filter in --include-method --exclude-method; do
            venv/bin/st run http://127.0.0.1:8099/fleet/v2/openapi.json $filter GET >&2
        done";
    let cluster = boot("api-fuzz")?;
    copy_unit_files(&cluster, "shop")?;
    cluster.fleetctl("apply --var password=correct-horse-battery shop")?;
    cluster.write_unit("hooks.py", include_str!("openapi/hooks.py"))?;
    cluster.write_unit(
        "schemathesis.toml",
        include_str!("openapi/schemathesis.toml"),
    )?;
    let output = cluster
        .machine("m1")?
        .command(["timeout", "30m", "sh", "-ec", FUZZ])?
        .output()?;
    ensure!(output.status.success(), "{}", stderr_of(&output));
    for machine in cluster.lab.machines() {
        let journal = machine.journal("fleet.service")?;
        ensure!(!journal.contains("panicked"), "{journal}");
    }
    Ok(())
}

mod long {
    crate::support::tests! {
        no_answer_contradicts_the_description,
    }
}
