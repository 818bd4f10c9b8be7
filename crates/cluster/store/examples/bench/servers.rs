//! Clusters of three servers, each in a process of its own.

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use etcd_client::Client;

pub(crate) type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Maximum time for a cluster to start.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Three servers. They end with this value.
pub(crate) struct Cluster {
    servers: Vec<Server>,
}

struct Server {
    process: Child,
    address: String,
}

impl Drop for Server {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}

impl Cluster {
    /// Starts three stores with the example `serve`.
    pub(crate) async fn of_stores(dir: &Path) -> Result<Self> {
        let program = serve_program()?;
        let first_peer = free_address()?;
        let mut servers = Vec::new();
        for number in 0..3 {
            let address = free_address()?;
            let mut command = Command::new(&program);
            command.arg(dir.join(number.to_string())).arg(&address);
            match number {
                0 => command.arg(&first_peer),
                _ => command.args([&free_address()?, &first_peer]),
            };
            servers.push(Server::start(&mut command, address)?);
        }
        let cluster = Self { servers };
        cluster.wait_for_voters().await?;
        Ok(cluster)
    }

    /// Starts three etcds.
    pub(crate) async fn of_etcds(dir: &Path) -> Result<Self> {
        let peers: Vec<String> = (0..3).map(|_| free_address()).collect::<Result<_>>()?;
        let members = peers.iter().enumerate();
        let members = members.map(|(number, peer)| format!("m{number}=http://{peer}"));
        let initial_cluster = members.collect::<Vec<_>>().join(",");
        let mut servers = Vec::new();
        for (number, peer) in peers.iter().enumerate() {
            let address = free_address()?;
            let (url, peer_url) = (format!("http://{address}"), format!("http://{peer}"));
            let mut command = Command::new("etcd");
            command
                .args(["--name", &format!("m{number}"), "--log-level", "error"])
                .arg("--data-dir")
                .arg(dir.join(number.to_string()))
                .args(["--listen-client-urls", &url])
                .args(["--advertise-client-urls", &url])
                .args(["--listen-peer-urls", &peer_url])
                .args(["--initial-advertise-peer-urls", &peer_url])
                .args(["--initial-cluster", &initial_cluster]);
            servers.push(Server::start(&mut command, address)?);
        }
        let cluster = Self { servers };
        cluster.wait_for_voters().await?;
        Ok(cluster)
    }

    /// A client for each server.
    pub(crate) async fn clients(&self) -> Result<Vec<Client>> {
        let mut clients = Vec::new();
        for address in self.addresses() {
            clients.push(Client::connect([address], None).await?);
        }
        Ok(clients)
    }

    /// Where the servers accept clients.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &str> {
        self.servers.iter().map(|server| server.address.as_str())
    }

    /// The average resident memory in bytes.
    pub(crate) fn memory(&self) -> Result<u64> {
        let mut sum = 0;
        for server in &self.servers {
            let status = std::fs::read_to_string(format!("/proc/{}/status", server.process.id()))?;
            let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
            let kib = line.ok_or("no VmRSS")?.trim_end_matches("kB").trim();
            sum += kib.parse::<u64>()? * 1024;
        }
        Ok(sum / self.servers.len() as u64)
    }

    /// Kills the leader, and returns a client of another server.
    pub(crate) async fn kill_leader(&mut self) -> Result<Client> {
        let mut clients = self.clients().await?;
        let leader = clients[0].status().await?.leader();
        let mut survivor = None;
        for (number, client) in clients.iter_mut().enumerate() {
            match client
                .status()
                .await?
                .header()
                .map(|header| header.member_id())
            {
                Some(id) if id == leader => _ = self.servers[number].process.kill(),
                _ => survivor = Some(client.clone()),
            }
        }
        survivor.ok_or_else(|| "no server has survived".into())
    }

    /// Waits until all three servers vote and answer.
    async fn wait_for_voters(&self) -> Result<()> {
        let start = Instant::now();
        while let Err(error) = self.check_voters().await {
            if start.elapsed() > START_TIMEOUT {
                return Err(error);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    async fn check_voters(&self) -> Result<()> {
        for client in &mut self.clients().await? {
            client.get("x", None).await?;
            let members = client.member_list().await?;
            let voters = members
                .members()
                .iter()
                .filter(|member| !member.is_learner());
            match voters.count() {
                3 => {}
                count => return Err(format!("{count} of 3 members vote").into()),
            }
        }
        Ok(())
    }
}

impl Server {
    fn start(command: &mut Command, address: String) -> Result<Self> {
        let process = command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { process, address })
    }
}

/// The example `serve`, which cargo builds beside this program.
fn serve_program() -> Result<PathBuf> {
    let program = std::env::current_exe()?.with_file_name("serve");
    if program.exists() {
        Ok(program)
    } else {
        Err(format!("{} is missing: build all examples", program.display()).into())
    }
}

/// A port on a loopback address of its own. On 127.0.0.1, another listener may get the port first.
fn free_address() -> Result<String> {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let ip = Ipv4Addr::new(127, 2, NEXT.fetch_add(1, Ordering::Relaxed), 1);
    Ok(TcpListener::bind((ip, 0))?.local_addr()?.to_string())
}
