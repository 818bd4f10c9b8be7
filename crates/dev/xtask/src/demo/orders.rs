//! A customer of the shop, who remembers each order that was confirmed.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use integration::{Cluster, Lab};

use super::{ADDRESS, MOVE_TIMEOUT};

/// The customer's pause between two orders.
const PAUSE: Duration = Duration::from_millis(100);

/// The orders before the power cut, so that the replicas have some of them.
const FIRST_ORDERS: usize = 20;

/// The IDs of the confirmed orders, each with its time.
pub(super) struct Orders(Vec<(String, Instant)>);

/// Sends a request to the shop, and returns its answer.
pub(super) fn request(lab: &Lab, method: &str) -> Result<String, String> {
    let mut curl = lab.command("curl");
    curl.args([
        "-sSf",
        "--noproxy",
        "*",
        "--max-time",
        "1",
        "-X",
        method,
        ADDRESS,
    ]);
    match curl.output().map_err(|error| error.to_string())? {
        output if output.status.success() => {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        }
        output => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

impl Orders {
    /// Places orders before and during a disturbance, and until the shop takes one again.
    pub(super) fn place_during(lab: &Lab, disturb: impl FnOnce() -> Result<()>) -> Result<Orders> {
        let (is_over, (sender, confirmed)) = (AtomicBool::new(false), mpsc::channel());
        let next = || {
            confirmed
                .recv_timeout(MOVE_TIMEOUT)
                .context("the shop takes no order")
        };
        let collect = || {
            let mut all = (0..FIRST_ORDERS)
                .map(|_| next())
                .collect::<Result<Vec<_>>>()?;
            disturb()?;
            all.extend(confirmed.try_iter());
            all.push(next()?);
            Ok(Orders(all))
        };
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Relaxed) {
                    if let Ok(id) = request(lab, "POST") {
                        sender.send((id, Instant::now())).ok();
                    }
                    std::thread::sleep(PAUSE);
                }
            });
            let orders = collect();
            is_over.store(true, Relaxed);
            orders
        })
    }

    /// Compares the orders with those in the database.
    pub(super) fn describe(&self, cluster: &Cluster) -> Result<String> {
        let stored = cluster.fleetctl("exec db psql -h localhost -Atc 'SELECT id FROM orders'")?;
        let lost = self
            .0
            .iter()
            .filter(|(id, _)| !stored.contains(id.trim()))
            .count();
        let pause = self
            .0
            .windows(2)
            .map(|pair| pair[1].1 - pair[0].1)
            .max()
            .unwrap_or_default();
        let (pause, all) = (pause.as_secs_f32(), self.0.len());
        Ok(format!(
            "The shop took no orders for {pause:.1} s; {lost} of {all} confirmed orders were lost"
        ))
    }
}
