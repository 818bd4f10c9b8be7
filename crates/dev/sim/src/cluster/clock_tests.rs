//! Steps of the wall clock while units wait for a lost machine.
#![allow(clippy::unwrap_used)]

use model::{DesiredState, UnitRecord};
use records::{Precondition, UnitWrite};
use testkit::determinism;
use unitfile::{UnitFile, UnitName};

use super::*;

const MOVE_DELAY: Duration = Duration::from_secs(600);
const HOUR: i64 = 3_600;

#[test]
fn setting_the_clock_does_not_change_the_length_of_a_move_delay() {
    for (seed, clock_steps) in [(1, [HOUR, 0]), (2, [-HOUR, 0]), (3, [HOUR, -2 * HOUR])] {
        let thread = std::thread::spawn(move || {
            determinism::seed_thread(Rng::new(seed));
            let mut builder = tokio::runtime::Builder::new_current_thread();
            let runtime = builder.enable_time().start_paused(true).build().unwrap();
            runtime.block_on(Box::pin(lose_machine_and_set_clock(seed, clock_steps)));
        });
        thread.join().unwrap();
    }
}

async fn lose_machine_and_set_clock(seed: u64, clock_steps: [i64; 2]) {
    let mut rng = Rng::new(seed);
    let layout = Layout::random(&mut rng);
    let mut cluster = Box::pin(SimCluster::new(rng, Trace::new(false), layout))
        .await
        .unwrap();
    cluster.wait_until_converged().await;
    for number in 1..=4 {
        launch_unit(&cluster, number).await;
    }
    cluster.wait_until_converged().await;
    let records = cluster.records();
    let targets = records.targets.clone();
    let leader = records.leader.clone().unwrap();
    let lost_machine = targets.values().find(|id| **id != leader).unwrap().clone();

    let link = cluster.new_link();
    let machine = cluster.machines.get_mut(&lost_machine).unwrap();
    machine.lose_power(link).await.unwrap();
    for clock_step in clock_steps {
        determinism::step_wall_clock(clock_step);
        // the leader plans several times meanwhile
        sleep(MOVE_DELAY / 2 - Duration::from_secs(1)).await;
        cluster.catch_up().await;
        let records = cluster.records();
        assert_eq!(
            records.targets, targets,
            "no unit moves after {clock_step} s"
        );
        assert_eq!(records.leader, Some(leader.clone()));
        assert_eq!(records.machines.len(), cluster.machines.len() - 1);
    }
    sleep(cluster.ttl + Duration::from_secs(10)).await;
    cluster.catch_up().await;
    for (unit, machine) in &cluster.records().targets {
        assert_ne!(*machine, lost_machine, "the delay of {unit} is over");
        assert!(
            targets[unit] == lost_machine || targets[unit] == *machine,
            "{unit} was moved from a running machine"
        );
    }
}

async fn launch_unit(cluster: &SimCluster, number: u32) {
    let text = format!(
        "[Service]\nExecStart=/bin/sleep {number}\n[X-Fleet]\nMoveDelaySec={}\n",
        MOVE_DELAY.as_secs()
    );
    let file = UnitFile::parse(text.as_bytes()).unwrap();
    let write = UnitWrite {
        name: UnitName::parse(&format!("patient{number}.service")).unwrap(),
        record: UnitRecord::new(file.hash(), DesiredState::Launched),
        file: Some(&file),
        precondition: Precondition::Absent,
        machine: None,
    };
    let registry = cluster.machines.values().find_map(SimMachine::api).unwrap();
    registry.put_units(&[write]).await.unwrap();
}
