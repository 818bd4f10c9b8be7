//! The table of the options of `[X-Fleet]`.

use std::collections::BTreeMap;

use model::parse_time_span;
use model::requirements::{FleetOption, OPTIONS, Property, UPDATE_SETTLE, WAIT_FOR_JOB, option};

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

/// The options that most units need, in the order of the reference.
const COMMON: [&str; 10] = [
    "Instances",
    "Files",
    "Project",
    "Port",
    "HealthCheck",
    "Domain",
    "UpdateOrder",
    "UpdateSettleSec",
    "VolumeMode",
    "VolumeBackup",
];

#[test]
fn the_reference_lists_every_option() {
    let heading_of = |it: &FleetOption| match it.name {
        name if COMMON.contains(&name) => "Common options",
        name if name.starts_with("X-") => "Aliases",
        _ if it.is(Property::Generated) => "Generated options",
        _ => "Other options",
    };
    let mut options = OPTIONS.to_vec();
    options.sort_by_key(|it| COMMON.iter().position(|name| *name == it.name));
    let mut tables = BTreeMap::<_, String>::new();
    for it in options {
        let (name, link, change) = (it.name, it.link, it.effect_of_change());
        tables.entry(heading_of(it)).or_default().push_str(&format!(
            "| [`{name}=`]({link}) | {} | {} | {change} |\n",
            it.help, it.default
        ));
    }
    for (heading, rows) in tables {
        testkit::scenario::check_table("reference/unit-options.md", heading, &rows);
    }
}
