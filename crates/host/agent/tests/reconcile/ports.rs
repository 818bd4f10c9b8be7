//! `Port=NAME:auto`. The units of the fake systemd do not listen: the tests do that in their place.

use std::net::{Ipv4Addr, TcpListener};

use crate::test_machine::TestMachine;

const WEB: &str = "[Service]\nExecStart=/bin/sleep infinity\n[X-Fleet]\nPort=http:auto\n";

async fn start(machine: &mut TestMachine, name: &str, text: &str) -> u16 {
    machine.launch(&[(name, text)]).await;
    machine.wait_until_running(name).await.ports["http"]
}

async fn stop(machine: &mut TestMachine, name: &str) {
    machine.load(&[(name, WEB)]).await;
    machine.wait_for_active_state(name, "inactive").await;
}

#[tokio::test(start_paused = true)]
async fn port_stays_until_another_program_takes_it_from_the_stopped_unit() {
    let (mut machine, name) = (TestMachine::start().await, "stopped.service");
    let first = start(&mut machine, name, WEB).await;
    stop(&mut machine, name).await;
    assert_eq!(start(&mut machine, name, WEB).await, first);

    stop(&mut machine, name).await;
    let program = TcpListener::bind((Ipv4Addr::LOCALHOST, first)).unwrap();
    let second = start(&mut machine, name, WEB).await;
    assert_ne!(second, first);

    drop(program);
    stop(&mut machine, name).await;
    machine.restart_agent().await;
    assert_eq!(start(&mut machine, name, WEB).await, second);
}

#[tokio::test(start_paused = true)]
async fn running_unit_keeps_the_port_on_which_it_listens() {
    let (mut machine, name) = (TestMachine::start().await, "running.service");
    let first = start(&mut machine, name, WEB).await;
    let _unit = TcpListener::bind((Ipv4Addr::LOCALHOST, first)).unwrap();
    let updated = format!("{WEB}UpdateSettleSec=1\n");
    machine.launch(&[(name, &updated)]).await;
    let hash = crate::test_machine::file(&updated).hash();
    let state = machine.wait_for(name, |state| state.hash == hash).await;
    assert_eq!(state.ports["http"], first);
    assert_eq!(machine.count_calls("stop running.service"), 0);
}
