//! Clients of a web service with an instance on each machine.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Child;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Lab, Machine, wait_for};

/// One client per machine. Each client sends 50 requests a second to its machine, and to the next
/// one when a machine refuses the connection.
///
/// A client ends at the first request that no machine answers.
#[derive(Debug)]
pub(super) struct WebClients(Vec<WebClient>);

/// Requests the page of one machine.
pub(super) fn page_of(lab: &Lab, machine: &Machine) -> Result<String> {
    let url = format!("http://{}:8080/", machine.address());
    let output = lab.command("curl").args(["--silent", &url]).output()?;
    Ok(String::from_utf8_lossy(&output.stdout)
        .trim_end()
        .to_owned())
}

#[derive(Debug)]
struct WebClient {
    curl: Child,
    /// The pages that the client has received, one per line, and curl's error message.
    log: PathBuf,
}

impl WebClients {
    pub(super) fn start(lab: &Lab) -> Result<WebClients> {
        let clients = (0..lab.machines().len()).map(|first| WebClient::start(lab, first));
        clients.collect::<Result<_>>().map(WebClients)
    }

    /// Waits until the latest answer that each client has received is this page.
    pub(super) fn wait_for_page(&self, page: &str) -> Result<()> {
        for client in &self.0 {
            wait_for("the page", Duration::from_secs(60), || {
                let log = client.read_log().map_err(|error| format!("{error:#}"))?;
                match log.lines().last() {
                    Some(last) if last == page => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })?;
        }
        Ok(())
    }

    /// Checks that the clients have received an answer to every request.
    pub(super) fn ensure_all_served(mut self) -> Result<()> {
        for client in &mut self.0 {
            let ended = client.curl.try_wait()?;
            ensure!(ended.is_none(), "a request failed: {}", client.read_log()?);
        }
        Ok(())
    }
}

impl WebClient {
    /// Starts a client that prefers the machine with the index `first`.
    fn start(lab: &Lab, first: usize) -> Result<WebClient> {
        let mut addresses: Vec<String> = lab
            .machines()
            .iter()
            .map(|machine| machine.address().to_string())
            .collect();
        addresses.rotate_left(first);
        let log = lab.folder().join(format!("client-{first}"));
        let file = File::create(&log).with_context(|| format!("creating {}", log.display()))?;
        let curl = lab
            .command("curl")
            .args(["--silent", "--show-error", "--fail", "--fail-early"])
            .args(["--rate", "50/s", "--max-time", "10"])
            .args(["--resolve", &format!("shop:8080:{}", addresses.join(","))])
            .arg("http://shop:8080/[1-1000000]")
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()
            .context("starting curl")?;
        Ok(WebClient { curl, log })
    }

    fn read_log(&self) -> Result<String> {
        fs::read_to_string(&self.log).with_context(|| format!("reading {}", self.log.display()))
    }
}

impl Drop for WebClient {
    fn drop(&mut self) {
        // an error means that curl has ended
        let _ = self.curl.kill();
        let _ = self.curl.wait();
    }
}
