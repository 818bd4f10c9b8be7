//! Units with `Address=`: the machine claims their addresses while they run.

use std::time::Duration;

use address::{AddressFiles, Grant};
use model::UnitState;
use os::time::boot_time;

use crate::test_machine::{SLEEP, TestMachine, unit};

const SERVICE: &str = "fleet-address@192.0.2.50.service";

fn with_address() -> String {
    format!("{SLEEP}[X-Fleet]\nAddress=192.0.2.50/24\n")
}

/// A machine on which systemd can run the service of the address.
async fn machine() -> TestMachine {
    let machine = TestMachine::start().await;
    std::fs::write(machine.directories.units.join(SERVICE), SLEEP).unwrap();
    machine
}

/// Launches `web.service` while another machine has claimed its address.
async fn launch_with_claimed_address() -> (TestMachine, records::Membership) {
    let mut machine = machine().await;
    let other = machine.join_other_machine().await;
    let (service, web) = (unit(SERVICE), unit("web.service"));
    let claim = other.claim_address(&service, &web, None, Duration::from_secs(1));
    claim.await.unwrap();
    machine.launch(&[("web.service", &with_address())]).await;
    (machine, other)
}

fn grant(machine: &TestMachine) -> Option<Grant> {
    let files = AddressFiles::new(&machine.directories.addresses);
    files.read_grant("192.0.2.50".parse().unwrap())
}

async fn wait_for_grant(machine: &TestMachine) -> Grant {
    loop {
        match grant(machine) {
            Some(grant) if !grant.until.is_zero() => return grant,
            _ => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn address_is_claimed_and_granted_while_its_unit_runs() {
    let mut machine = machine().await;
    machine.launch(&[("web.service", &with_address())]).await;
    machine.wait_until_running("web.service").await;
    let granted = wait_for_grant(&machine).await;
    let lease_end = boot_time() + machine.memberships.borrow().ttl;
    assert!(granted.until > boot_time() && granted.until <= lease_end);
    assert!(!granted.start_first);
    assert_eq!(machine.claim(SERVICE).unwrap().0.as_str(), "m1");
    let units = &machine.directories.units;
    let drop_in = units.join("web.service.d/zz-fleet-address.conf");
    let bound = std::fs::read_to_string(&drop_in).unwrap();
    let expected = format!("[Unit]\nRequires={SERVICE}\nAfter={SERVICE}\n");
    assert!(bound.ends_with(&expected), "{bound}");

    machine.remove(&["web.service"]).await;
    machine.wait_until_unclaimed(SERVICE).await;
    assert!(grant(&machine).is_none() && !drop_in.exists());
}

#[tokio::test(start_paused = true)]
async fn address_is_granted_when_no_other_machine_has_it() {
    let (mut machine, other) = launch_with_claimed_address().await;
    let problem = |state: &UnitState| !state.problem.is_empty();
    let state = machine.wait_for("web.service", problem).await;
    assert_eq!(
        state.problem,
        "machine m2 may still have 192.0.2.50 (Address=)"
    );
    assert!(state.starting, "a unit that waits has not failed");
    let asked = grant(&machine).unwrap();
    assert!(asked.until.is_zero());
    other.release(&unit(SERVICE)).await.unwrap();
    wait_for_grant(&machine).await;
    let solved = |state: &UnitState| state.problem.is_empty();
    machine.wait_for("web.service", solved).await;
}

#[tokio::test(start_paused = true)]
async fn problem_of_an_address_ends_when_its_unit_is_stopped() {
    let (mut machine, _other) = launch_with_claimed_address().await;
    machine
        .wait_for("web.service", |state| !state.problem.is_empty())
        .await;
    machine.load(&[("web.service", &with_address())]).await;
    let state = machine
        .wait_for("web.service", |state| state.problem.is_empty())
        .await;
    assert!(!state.starting);
}

#[tokio::test(start_paused = true)]
async fn machine_that_leaves_has_an_address_until_its_unit_has_stopped() {
    let mut machine = machine().await;
    machine.launch(&[("web.service", &with_address())]).await;
    wait_for_grant(&machine).await;
    machine.kill_agent().await;
    let limits = agent::LeaveLimits::within(Duration::from_secs(10));
    for is_unreachable in [true, false] {
        machine.systemd.set_unreachable(is_unreachable);
        machine.agent.leave(None, limits, |_| ()).await.unwrap();
        assert_eq!(machine.agent.may_have_addresses(), is_unreachable);
    }
}

#[tokio::test(start_paused = true)]
async fn new_agent_keeps_addresses_and_releases_those_without_a_unit() {
    let mut machine = machine().await;
    machine.launch(&[("web.service", &with_address())]).await;
    wait_for_grant(&machine).await;
    machine.wait_until_running("web.service").await;
    let claimed = machine.claim(SERVICE).unwrap();
    machine.restart_agent().await;
    machine.launch(&[("new.service", SLEEP)]).await;
    machine.wait_until_running("new.service").await;
    assert_eq!(machine.claim(SERVICE), Some(claimed));
    assert!(grant(&machine).is_some());

    machine.kill_agent().await;
    machine.reboot().await;
    machine.restart_agent().await;
    machine.remove(&["web.service"]).await;
    machine.wait_until_unclaimed(SERVICE).await;
}
