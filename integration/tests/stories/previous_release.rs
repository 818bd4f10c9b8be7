//! Visitors, containers and monitoring scripts get the same from the previous release and the present
//! one. The scripts are in `integration/compatibility/behavior`.

use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use integration::{Fleet, Lab};

use crate::compatibility::player::{boot, play_on};
use crate::compatibility::results::Outcome;
use crate::compatibility::script::{self, Script};
use crate::container_engine::import_image;

const SITE: &str = include_str!("../../compatibility/behavior/site.py");

fn play(name: &str, fleet: Fleet, scripts: &[&Script]) -> Result<Vec<Vec<Outcome>>> {
    let cluster = boot(Lab::unique(name)?.with_docker()?, fleet)?;
    for machine in cluster.lab.machines() {
        import_image(machine, "docker")?;
        machine.write_file("/root/site.py", SITE)?;
    }
    play_on(&cluster, name, scripts).context(name.to_owned())
}

#[test]
fn each_difference_from_the_previous_release_has_a_reason() -> Result<()> {
    let scripts = Script::read_all(&script::directory().join("behavior"))?;
    let scripts = Vec::from_iter(&scripts);
    let (earlier, present) = thread::scope(|scope| {
        let earlier = || play("behavior-old", Fleet::previous()?, &scripts);
        let earlier = scope.spawn(earlier);
        let present = Fleet::built().and_then(|fleet| play("behavior-new", fleet, &scripts));
        (earlier.join(), present)
    });
    let (present, earlier) = (present?, earlier.map_err(|_| anyhow!("a panic"))??);
    let mut problems = Vec::new();
    for ((script, present), earlier) in scripts.iter().zip(&present).zip(&earlier) {
        // A step that fails alike with both releases passes. The output lets its author notice that.
        for (step, outcome) in script.compared_steps().zip(present) {
            println!("{}: {}\n{outcome}", step.place, step.text);
        }
        problems.extend(script.problems(present, earlier));
    }
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    Ok(())
}
