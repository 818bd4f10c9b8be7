//! The application on one server with systemd and Caddy.

use anyhow::{Result, ensure};
use integration::{Lab, Machine};

use super::application::{
    FAILING_UNIT, FIRST_VERSION, POSTGRES_PROGRAM, SERVICES, SITE, SITE_PROGRAM, UNIT_FILES,
};
use super::side::Side;

const CADDYFILE: &str = "http://example.com {\n\treverse_proxy 127.0.0.1:8081 127.0.0.1:8082 127.0.0.1:8083\n}\n\
     http://box.example.com {\n\treverse_proxy 127.0.0.1:8080\n}\n";

const PORTS: &str = "[Service]\nEnvironment=PORT_HTTP=808%i\n";

const BACKUP: &str = "
    pg_dumpall --host=127.0.0.1 --port=15432 --username=postgres >/mnt/shared/postgres.sql
    redis-cli --rdb /mnt/shared/redis.rdb";

pub(super) struct PlainSide {
    lab: Lab,
    machine: Machine,
}

impl PlainSide {
    pub(super) fn boot() -> Result<PlainSide> {
        let mut lab = Lab::unique("everyday-plain")?.with_docker()?;
        lab.boot(1)?;
        let machine = lab.machine("m1")?.clone();
        Ok(PlainSide { lab, machine })
    }

    fn write_unit(&self, name: &str, text: &str) -> Result<()> {
        let path = format!("/etc/systemd/system/{name}");
        self.machine.write_file(path, text)
    }

    /// Returns whether the instance has started with the version.
    fn restart_with(&self, instance: &str, version: &[u8]) -> Result<bool> {
        self.machine
            .write_file(file_of(instance, "version"), version)?;
        self.machine.read(["systemctl", "reset-failed", instance])?;
        let restart = self.machine.run(["systemctl", "restart", instance])?;
        Ok(restart.status.success())
    }
}

/// The path that `Files=` gives a file of a service.
fn file_of(service: &str, name: &str) -> String {
    format!("/opt/fleet/{}/{name}", service.trim_end_matches(".service"))
}

impl Side for PlainSide {
    fn name(&self) -> &'static str {
        "plain"
    }

    fn lab(&self) -> &Lab {
        &self.lab
    }

    fn has_flotilla(&self) -> bool {
        false
    }

    fn deploy(&self) -> Result<()> {
        let machine = &self.machine;
        for (name, text) in UNIT_FILES {
            self.write_unit(name, text)?;
        }
        self.write_unit("web@.service.d/port.conf", PORTS)?;
        self.write_unit("box.service.d/port.conf", &PORTS.replace("%i", "0"))?;
        for instance in SITE {
            machine.write_file(file_of(instance, "site.py"), SITE_PROGRAM)?;
            machine.write_file(file_of(instance, "version"), FIRST_VERSION)?;
        }
        machine.write_file(file_of("postgres", "postgres.sh"), POSTGRES_PROGRAM)?;
        machine.write_file("/etc/caddy/Caddyfile", CADDYFILE)?;
        machine.read("install -d -o caddy /var/lib/caddy".split(' '))?;
        let units = format!("{} tick.timer caddy.service", SERVICES.join(" "));
        let script =
            format!("systemctl add-wants multi-user.target {units}; systemctl start {units}");
        machine.read(["sh", "-ec", &script]).map(drop)
    }

    fn release(&self, version: &str) -> Result<bool> {
        for instance in SITE {
            let previous = self.machine.read_file(file_of(instance, "version"))?;
            if !self.restart_with(instance, version.as_bytes())? {
                let is_back = self.restart_with(instance, &previous)?;
                ensure!(is_back, "{instance} does not start after the rollback");
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn back_up(&self) -> Result<()> {
        self.machine.read(["sh", "-ec", BACKUP]).map(drop)
    }

    fn deploy_failing_application(&self) -> Result<()> {
        self.write_unit("other.service", FAILING_UNIT)?;
        let script = "systemctl daemon-reload
            if systemctl start other.service; then exit 1; fi
            rm /etc/systemd/system/other.service
            systemctl daemon-reload";
        self.machine.read(["sh", "-ec", script]).map(drop)
    }

    fn upgrade(&self, _: &Machine) -> Result<()> {
        Ok(())
    }

    fn wait_until_complete(&self) -> Result<()> {
        Ok(())
    }
}
