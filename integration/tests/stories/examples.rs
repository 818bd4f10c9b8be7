//! The example unit files in `unitfiles/examples`.

use anyhow::{Result, ensure};
use integration::Cluster;

use crate::support::{copy_unit_files, stories};

stories! {
    every_example_unit_runs(3)
    fn story(cluster: &mut Cluster) -> Result<()> {
        copy_unit_files(cluster, "examples")?;
        cluster.fleetctl("start examples/hello.service")?;
        cluster.fleetctl("start examples/ping.service examples/pong.service")?;
        cluster.fleetctl("submit examples/web@.service")?;
        cluster.fleetctl("start web@1 web@2 web@3")?;
        cluster.fleetctl("start examples/monitor.service")?;
        cluster.fleetctl("load examples/echo.service")?;
        cluster.fleetctl("start examples/echo.socket")?;
        cluster.fleetctl("start examples/backup.timer examples/backup.service")?;
        ensure!(cluster.wait_active("backup.timer").is_ok(), "a timer comes up beside its service");
        cluster.fleetctl("start examples/myapp.service")?;
        ensure!(cluster.wait_active("ping.service")? == cluster.wait_active("pong.service")?);
        let active_on = cluster.wait_active("myapp.service")?;
        let file = cluster.machine(&active_on)?.read_file("/etc/systemd/system/myapp.service")?;
        let given = include_str!("../../../unitfiles/examples/myapp.service");
        ensure!(file == given.as_bytes(), "systemd was handed something else:\n{}", String::from_utf8_lossy(&file));
        ensure!(cluster.fleetctl("cat myapp.service")? == given);
        Ok(())
    }
}
