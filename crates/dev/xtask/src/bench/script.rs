//! Python programs in the network namespace of a lab.

use std::process::{Child, Stdio};

use anyhow::{Context, Result};
use integration::Lab;

/// A running program, which is killed when this is dropped.
pub(crate) struct Script(Child);

impl Script {
    pub(crate) fn start(
        lab: &Lab,
        text: &str,
        arguments: &[&str],
        output: Stdio,
    ) -> Result<Script> {
        // another Python in the path lacks the modules of Debian's packages
        let mut python = lab.command("/usr/bin/python3");
        python.args(["-c", text]).args(arguments).stdout(output);
        python.spawn().map(Script).context("starting python3")
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        // it may have ended
        _ = self.0.kill();
        _ = self.0.wait();
    }
}
