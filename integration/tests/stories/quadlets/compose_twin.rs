//! Projects run with Docker Compose on one machine and, converted, with Flotilla on another.
//!
//! Each file in `compose_twin/` has a service `app`. Its lines that begin with `#?` are a script, which
//! must print the same in both containers after the start, a crash, a restart and an update.
//! `COMPOSE_TWINS="volumes names"` selects projects.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Lab, Machine, wait_for};

use crate::eventually::TIMEOUT;

/// Creates the image, and the files that every project has.
const SET_UP: &str = include_str!("compose_twin/set-up.sh");

/// The commands of one side. They run in the directory of the project `$P`.
struct Side {
    engine: &'static str,
    container: &'static str,
    deploy: &'static str,
    restart: &'static str,
    remove: &'static str,
}

const COMPOSE: Side = Side {
    engine: "docker",
    container: "$P-app-1",
    deploy: "docker compose up --detach",
    restart: "docker compose restart app",
    remove: "docker compose down",
};

const FLOTILLA: Side = Side {
    engine: "podman",
    container: "systemd-$P-app",
    deploy: r"d=/root/$VERSION/$P; mkdir -p /root/$VERSION; fleetctl convert compose.yaml $d
        for f in $d/*.container $d/*.network $d/*.volume; do
            test ! -f $f || printf '[X-Fleet]\nUpdateSettleSec=2\n' >>$f
        done
        fleetctl apply $d",
    restart: "fleetctl restart $P-app",
    remove: "fleetctl destroy --set $P",
};

impl Side {
    /// Returns what the script of a project prints after each step.
    fn observe(&self, machine: &Machine, project: &str, text: &str) -> Result<Vec<String>> {
        let Side {
            engine,
            container,
            deploy,
            ..
        } = self;
        let probe = Vec::from_iter(text.lines().filter_map(|it| it.strip_prefix("#? "))).join("\n");
        machine.read(["cp", "-a", "/root/project", &format!("/root/{project}")])?;
        machine.write_file(format!("/root/{project}/compose.yaml"), text)?;
        let run = |line: &str| {
            let script = format!("export P={project} VERSION=1; cd /root/$P; {line}");
            machine.read(["sh", "-ec", &script, "sh", &probe])
        };
        let pid = format!("{engine} inspect --format {{{{.State.Pid}}}} {container}");
        let (mut seen, mut previous) = (Vec::new(), String::new());
        for (step, line) in [
            ("start", *deploy),
            ("crash", &format!("kill -9 $({pid} | grep -vx 0)")),
            ("restart", self.restart),
            ("update", &format!("VERSION=2; {deploy}")),
        ] {
            run(line).with_context(|| format!("{step} with {engine}"))?;
            previous = wait_for(
                &format!("a new container after the {step}"),
                TIMEOUT,
                || match run(&format!(
                    "{pid}; {engine} exec {container} pidof sleep >/dev/null"
                )) {
                    Ok(pid) if pid != previous && pid.trim() != "0" => Ok(pid),
                    other => Err(format!("{other:?}")),
                },
            )?;
            let output = run(&format!(
                "{engine} exec {container} sh -c \"exec 2>&1; $1; true\""
            ))?;
            ensure!(!output.is_empty(), "the script prints nothing");
            seen.push(format!("after the {step}:\n{output}\n"));
        }
        run(self.remove)?;
        Ok(seen)
    }
}

fn compare(docker: &Machine, podman: &Machine, project: &str, text: &str) -> Result<()> {
    let expected = COMPOSE.observe(docker, project, text)?;
    println!("{project} {}", expected.concat());
    for (expected, seen) in expected
        .iter()
        .zip(FLOTILLA.observe(podman, project, text)?)
    {
        ensure!(*expected == seen, "Compose {expected}Flotilla {seen}");
    }
    Ok(())
}

fn story(cluster: &Cluster) -> Result<()> {
    let mut lab = Lab::unique("compose-docker")?.with_compose()?;
    lab.boot(1)?;
    let (docker, podman) = (lab.machine("m1")?, cluster.machine("m1")?);
    docker.read(["systemctl", "start", "docker.service"])?;
    docker.read(["sh", "-ec", SET_UP, COMPOSE.engine])?;
    podman.read(["sh", "-ec", SET_UP, FLOTILLA.engine])?;
    let selected = std::env::var("COMPOSE_TWINS").ok();
    let directory =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stories/quadlets/compose_twin");
    let mut differences = Vec::new();
    for entry in fs::read_dir(&directory)? {
        let name = entry?.file_name().display().to_string();
        if let Some(project) = name.strip_suffix(".yaml")
            && selected.as_ref().is_none_or(|it| it.contains(project))
        {
            let result = compare(
                docker,
                podman,
                project,
                &fs::read_to_string(directory.join(&name))?,
            );
            differences.extend(result.err().map(|error| format!("{project}: {error:#}")));
        }
    }
    ensure!(differences.is_empty(), differences.join("\n"));
    Ok(())
}

mod long {
    #[test]
    fn converted_projects_behave_as_with_docker_compose() -> anyhow::Result<()> {
        crate::quadlets::run("compose-twin", 1, |cluster, _| super::story(cluster))
    }
}
