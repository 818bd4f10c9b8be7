//! A single instance behind the front, which is updated under load.

use std::fs::{self, File};
use std::time::Instant;

use anyhow::Result;
use integration::Cluster;

use super::{SETTLE_TIME, Script};

/// The order, and the number of updates.
const WAYS: [(&str, u32); 2] = [("start-first", 20), ("stop-first", 2)];

pub(super) fn run(cluster: &Cluster) -> Result<()> {
    let deploy = |order, version| {
        cluster.write_unit("single/single.service", &format!(
            "[Service]\nEnvironment=VERSION={version}\nExecStart=/bin/busybox httpd -f -p ${{PORT_HTTP}} -h /etc\n\
             [X-Fleet]\nPort=http:auto\nHealthCheck=http://localhost:${{PORT_HTTP}}/hostname\n\
             Domain=http://example.com\nUpdateOrder={order}\nUpdateSettleSec=0\n"))?;
        cluster.fleetctl("apply single").map(drop)
    };
    cluster.fleetctl(crate::bench::ENABLE_FRONT)?;
    let (front, log) = (
        cluster.machine("m1")?.address().to_string(),
        cluster.lab.folder().join("failed-at-front"),
    );
    println!("\nOne instance behind the front, with 200 requests a second");
    for (order, updates) in WAYS {
        deploy(order, 0)?;
        std::thread::sleep(SETTLE_TIME);
        let _client = Script::start(
            &cluster.lab,
            include_str!("client.py"),
            &[&front],
            File::create(&log)?.into(),
        )?;
        let started = Instant::now();
        (1..=updates).try_for_each(|version| deploy(order, version))?;
        let each = started.elapsed() / updates;
        std::thread::sleep(SETTLE_TIME);
        let failed = fs::read_to_string(&log)?.lines().count();
        println!("  {order:12}{failed:6} failed in {updates} updates of {each:.1?}");
    }
    cluster.fleetctl("destroy single")?;
    cluster.fleetctl("cluster front disable --yes").map(drop)
}
