//! Units that the machine has of its own: fleetd leaves them alone.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use crate::test_machine::{SLEEP, TestMachine, unit};

/// Creates the directory with the units of packages.
fn package_units(machine: &TestMachine) -> PathBuf {
    let directory = machine.directories.units.with_file_name("package-units");
    fs::create_dir_all(&directory).unwrap();
    directory
}

#[tokio::test(start_paused = true)]
async fn unit_of_a_package_is_never_replaced_even_if_it_is_stopped() {
    let mut machine = TestMachine::start().await;
    let package = package_units(&machine);
    fs::write(package.join("cache.service"), "package").unwrap();
    fs::write(package.join("mail@.service"), "package").unwrap();
    symlink("cache.service", package.join("alias.service")).unwrap();
    symlink("/dev/null", package.join("masked.service")).unwrap();
    // drop-ins are no unit
    fs::create_dir(package.join("web.service.d")).unwrap();
    fs::create_dir(package.join("service.d")).unwrap();

    let refused = [
        "cache.service",
        "mail@1.service",
        "alias.service",
        "masked.service",
    ];
    for name in refused {
        machine.launch(&[(name, SLEEP)]).await;
        let state = machine
            .wait_for(name, |state| !state.problem.is_empty())
            .await;
        let expected = format!("this machine has a {name} of its own (");
        assert!(state.problem.starts_with(&expected), "{}", state.problem);
        assert!(!machine.unit_path(name).exists());
        assert!(machine.agent.own_units().borrow().contains_key(&unit(name)));
    }
    machine.launch(&[("web.service", SLEEP)]).await;
    machine.wait_until_running("web.service").await;
    assert_eq!(machine.systemd.calls(), ["start web.service"]);

    machine.remove(&refused).await;
    for name in refused {
        machine.wait_until_absent(name).await;
    }
    assert_eq!(machine.systemd.calls(), ["start web.service"]);
    assert_eq!(fs::read(package.join("cache.service")).unwrap(), b"package");

    // the package is removed
    fs::remove_file(package.join("cache.service")).unwrap();
    let is_free = |units: &agent::OwnUnits| !units.contains_key(&unit("cache.service"));
    let mut own_units = machine.agent.own_units();
    own_units.wait_for(is_free).await.unwrap();
}

/// An earlier release replaced the units of packages.
#[tokio::test(start_paused = true)]
async fn unit_that_fleetd_already_manages_stays_managed() {
    let mut machine = TestMachine::start().await;
    machine.launch(&[("cache.service", SLEEP)]).await;
    machine.wait_until_running("cache.service").await;
    fs::write(package_units(&machine).join("cache.service"), "package").unwrap();
    machine.restart_agent().await;
    let next = SLEEP.replace("100000", "7");
    machine.launch(&[("cache.service", &next)]).await;
    let hash = crate::test_machine::file(&next).hash();
    let updated = machine.wait_for("cache.service", |state| {
        state.hash == hash && state.active == "active"
    });
    assert_eq!(updated.await.problem, "");
}
