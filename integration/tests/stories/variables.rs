//! Single variables of a converted project are set, undone, and kept by an older copy.

use anyhow::Result;
use integration::Backing;

use crate::support::run_story;

#[test]
fn variables_change_one_by_one() -> Result<()> {
    run_story("variables-s", 1, Backing::EmbeddedStore, |cluster| {
        let script = include_str!("variables/one_by_one.sh");
        cluster.machine("m1")?.read(["bash", "-exc", script])?;
        Ok(())
    })
}
