//! The table of the options of `[X-Fleet]`.

use model::requirements::{OPTIONS, Property, UPDATE_SETTLE, WAIT_FOR_JOB, option};
use model::{Release, parse_time_span};

#[test]
fn defaults_and_examples_are_valid() {
    for it in OPTIONS {
        let values = it.syntax.examples.iter().chain([&it.default]);
        for value in values.filter(|value| !value.is_empty()) {
            assert!(
                (it.syntax.accepts)(&value.replace("%N", "db")),
                "{}={value}",
                it.name
            );
        }
        assert_eq!(
            it.syntax.examples.is_empty(),
            it.is(Property::Generated),
            "{}",
            it.name
        );
    }
}

#[test]
fn a_unit_whose_file_is_unknown_has_the_same_defaults() {
    let default = |name| parse_time_span(option(name).unwrap().default).unwrap();
    assert_eq!(
        default(WAIT_FOR_JOB),
        model::spec::DEFAULT_JOB_WAIT.as_secs()
    );
    assert_eq!(
        default(UPDATE_SETTLE),
        model::rollout::DEFAULT_SETTLE_TIME.as_secs()
    );
}

/// An earlier leader would leave the unit pending.
#[test]
fn a_new_option_waits_for_all_machines() {
    for it in OPTIONS.iter().filter(|it| it.since > Release::V1_3) {
        assert!(it.is(Property::AllMachines), "{}", it.name);
    }
}

#[test]
fn the_reference_lists_every_option() {
    let rows = OPTIONS.iter().map(|it| {
        let writer = if it.is(Property::Generated) {
            "written by `fleetctl`: "
        } else {
            ""
        };
        let (name, link, change) = (it.name, it.link, it.effect_of_change());
        format!(
            "| [`{name}=`]({link}) | {writer}{} | {} | {change} | {} |\n",
            it.help, it.default, it.since
        )
    });
    testkit::scenario::check_table(
        "reference/unit-options.md",
        "All options",
        &String::from_iter(rows),
    );
}
