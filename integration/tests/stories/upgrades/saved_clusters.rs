//! The disks that earlier releases have left boot with the present programs, which find everything.
//! `integration/saved-clusters/README.md` describes them.

use std::path::Path;

use anyhow::{Context, Result};
use integration::{Backing, Cluster};

use super::present;
use crate::support::run_on;

/// The releases with an archive and a script.
const SAVED: [&str; 3] = ["1.0.0", "1.3.0", "1.7.0"];

/// `has COUNT PATTERN COMMAND...` counts lines of output. `eventually COMMAND...` waits for a success.
const FUNCTIONS: &str = r#"
    has() { local output; output=$("${@:3}") && echo "$output" && [ "$(grep -c "$2" <<<"$output")" = "$1" ]; }
    eventually() { local end=$((SECONDS + 180)); until "$@"; do [ $SECONDS -lt $end ]; sleep 1; done; }
    cd /root"#;

fn boot_and_check(release: &str) -> Result<()> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("saved-clusters");
    let archive = directory.join(format!("{release}.tar.xz"));
    let mut cluster = Cluster::boot_saved(&archive, present()?)?;
    run_on(&mut cluster, release, Backing::EmbeddedStore, |cluster| {
        cluster.wait_for_members(3)?;
        cluster.wait_for_votes()?;
        let m1 = cluster.machine("m1")?;
        for name in SAVED.into_iter().filter(|name| *name <= release) {
            let script = std::fs::read_to_string(directory.join(format!("{name}.sh")))?;
            let script = format!("{FUNCTIONS}\n{script}\ncheck >&2");
            m1.write_file("/root/check.sh", script)?;
            m1.read(["bash", "-eux", "/root/check.sh"]).context(name)?;
        }
        Ok(())
    })
}

#[test]
fn a_stopped_cluster_of_1_0_0_opens_whole() -> Result<()> {
    boot_and_check("1.0.0")
}

#[test]
fn a_stopped_cluster_of_1_3_0_opens_whole() -> Result<()> {
    boot_and_check("1.3.0")
}

#[test]
fn a_stopped_cluster_of_1_7_0_opens_whole() -> Result<()> {
    boot_and_check("1.7.0")
}
