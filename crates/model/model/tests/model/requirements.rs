//! Parses and validates `[X-Fleet]` sections.

use model::Requirements;
use model::requirements::{Expression, validate};
use unitfile::{UnitFile, UnitName};

fn unit(name: &str, section: &str) -> (UnitName, UnitFile) {
    let file = UnitFile::parse(format!("[X-Fleet]\n{section}").as_bytes()).unwrap();
    (UnitName::parse(name).unwrap(), file)
}

fn parse(section: &str) -> Requirements {
    let (name, file) = unit("app@7.service", section);
    Requirements::from_unit_file(&name, &file)
}

fn validation_error(section: &str) -> String {
    let (name, file) = unit("app@7.service", section);
    validate(&name, &file).expect_err(section).to_string()
}

fn assert_valid(name: &str, section: &str) {
    let (name, file) = unit(name, section);
    validate(&name, &file).unwrap();
}

#[test]
fn quoted_lists_are_split_like_fleet_1_0() {
    let cases: [(&str, &[&str]); 13] = [
        (r#""a=b" "c=d""#, &["a=b", "c=d"]),
        (r#""a=b"  "c=d""#, &["a=b", "", "c=d"]),
        ("\"a=b\"\t\"c=d\"", &["a=b\tc=d"]),
        (r#""a" b "c""#, &["a", "b", "c"]),
        (r#""a=b""c=d""#, &["a=bc=d"]),
        (r#""a=b" c=d"#, &[r#""a=b" c=d"#]),
        (r#"a=b "c=d""#, &[r#"a=b "c=d""#]),
        ("'a=b' 'c=d'", &["'a=b' 'c=d'"]),
        (r#""a=b c=d""#, &["a=b c=d"]),
        (r#"" true""#, &[" true"]),
        (r#"""#, &[""]),
        (r#""""#, &[""]),
        ("", &[""]),
    ];
    for (value, items) in cases {
        assert_eq!(
            peers(&parse(&format!("MachineOf={value}"))),
            items,
            "{value}"
        );
    }
}

#[test]
fn lines_of_an_option_are_merged_after_those_of_its_legacy_name() {
    let requirements =
        parse("MachineOf=b.service\nX-ConditionMachineOf=a.service\nMachineOf=\"c\" \"d\"");
    assert_eq!(peers(&requirements), ["a.service", "b.service", "c", "d"]);
    let requirements = parse("Conflicts=b  c\nX-Conflicts=a");
    assert_eq!(requirements.conflicts, ["a", "b", "c"]);
}

#[test]
fn conflicts_are_split_at_white_space_but_replaces_are_not() {
    let requirements =
        parse("Conflicts=\"%p@*.service  x\"\nConflicts=\nReplaces=a b\nReplaces=%n");
    assert_eq!(requirements.conflicts, ["app@*.service", "x"]);
    assert_eq!(requirements.replaces, ["a b", "app@7.service"]);
}

#[test]
fn first_machine_id_wins_and_legacy_names_come_last() {
    let all = "X-ConditionMachineBootID=boot\nX-ConditionMachineID=old\n";
    let id = |section: &str| parse(section).machine_id;
    assert_eq!(
        id(&format!("{all}MachineID=first\nMachineID=second")),
        Some("first".into())
    );
    assert_eq!(id(all), Some("old".into()));
    assert_eq!(id("X-ConditionMachineBootID=boot"), Some("boot".into()));
    assert_eq!(id("MachineID="), Some(String::new()));
    assert_eq!(id("MachineID=%p%i"), Some("app7".into()));
    assert_eq!(id("MachineBootID=x"), None);
}

#[test]
fn metadata_is_grouped_by_key_and_malformed_items_are_ignored() {
    let requirements = parse(
        "MachineMetadata=\"region=eu\" \"region=us\"\nX-ConditionMachineMetadata=slot=%i\n\
         MachineMetadata=a=b c=d e=f\nMachineMetadata=a=\nMachineMetadata==b\nMachineMetadata=a\nMachineMetadata= x =y",
    );
    let cases: Vec<String> = requirements
        .selector
        .metadata
        .iter()
        .map(|(key, values)| format!("{key}:{values:?}"))
        .collect();
    assert_eq!(
        cases,
        [r#"region:{"eu", "us"}"#, r#"slot:{"7"}"#, r#"x :{"y"}"#]
    );
}

#[test]
fn last_item_of_global_decides() {
    for value in ["true", "True", "YES", "1", "on", "t", "no\nGlobal=true"] {
        assert!(parse(&format!("Global={value}")).global, "{value}");
    }
    for value in ["y", "false", "", "\" true\"", "2", "true\nGlobal=no"] {
        assert!(!parse(&format!("Global={value}")).global, "{value}");
    }
}

#[test]
fn forbidden_combinations_are_reported_in_the_order_of_fleet_1_0() {
    let (id, of, conflicts) = ("MachineID=a\n", "MachineOf=p.service\n", "Conflicts=c*\n");
    let (global, replaces) = ("Global=true\n", "Replaces=r*\n");
    let cases = [
        (
            vec![id, of, conflicts, global, replaces],
            "MachineID cannot be used with Peers",
        ),
        (
            vec![id, conflicts, global, replaces],
            "MachineID cannot be used with Conflicts",
        ),
        (
            vec![id, global, replaces],
            "MachineID cannot be used with Global",
        ),
        (vec![id, replaces], "MachineID cannot be used with Replaces"),
        (
            vec![global, of, replaces],
            "Global cannot be used with Peers",
        ),
        (
            vec![global, replaces, conflicts],
            "Global cannot be used with Replaces",
        ),
        (
            vec![conflicts, replaces],
            "Conflicts cannot be used with Replaces",
        ),
    ];
    for (section, message) in cases {
        assert_eq!(validation_error(&section.concat()), message);
    }
}

#[test]
fn other_combinations_are_valid() {
    let metadata = "MachineMetadata=a=b\n";
    for section in [
        "MachineID=a\n",
        "MachineOf=p.service\nConflicts=c*\n",
        "MachineOf=p.service\nReplaces=r*\n",
        "Global=true\nConflicts=c*\n",
        "Global=false\nReplaces=r*\nMachineOf=p.service\n",
    ] {
        assert_valid("app.service", &format!("{section}{metadata}"));
    }
}

#[test]
fn peers_must_not_match_conflicts_or_replaces() {
    assert_eq!(
        validation_error("MachineOf=p.service\nConflicts=x\nConflicts=p*"),
        r#"unresolvable requirements: peer "p.service" matches conflict "p*""#
    );
    assert_eq!(
        validation_error("MachineOf=p.service\nReplaces=p*\nMachineID=a"),
        r#"unresolvable requirements: peer "p.service" matches replace "p*""#
    );
    assert_eq!(
        validation_error("MachineOf=%p.service\nConflicts=app.service"),
        r#"unresolvable requirements: peer "app.service" matches conflict "app.service""#
    );
}

#[test]
fn submitted_unit_must_not_have_what_is_ignored_in_stored_units() {
    assert_eq!(
        validation_error("Bogus=1"),
        r#"unrecognized requirement in [X-Fleet] section: "Bogus""#
    );
    assert_eq!(
        validation_error("machineid=1"),
        r#"unrecognized requirement in [X-Fleet] section: "machineid""#
    );
    assert_eq!(
        validation_error("MachineMetadata=a=b c=d"),
        r#"invalid MachineMetadata "a=b c=d": expected key=value"#
    );
    assert_eq!(
        validation_error("Conflicts=[a"),
        r#"invalid pattern "[a": syntax error"#
    );
    // The rules of fleet 1.0 come first.
    assert_eq!(
        validation_error("Bogus=1\nGlobal=1\nMachineOf=x"),
        "Global cannot be used with Peers"
    );
}

#[test]
fn specifiers_of_a_template_are_not_expanded() {
    assert_valid("app@.service", "MachineMetadata=slot=%i");
    assert_eq!(
        validation_error("MachineMetadata=slot=%i="),
        r#"invalid MachineMetadata "slot=7=": expected key=value"#
    );
}

fn peers(requirements: &Requirements) -> Vec<&str> {
    requirements
        .peers
        .iter()
        .map(|peer| peer.name.as_str())
        .collect()
}

#[test]
fn options_that_fleet_1_0_does_not_have_are_parsed() {
    let requirements = parse(
        "Constraint=zone in (a, b)\nPrefer=80 disk=ssd\nAvoid=spot\nSpread=zone\nAvoidUnits=%p@*.service\n\
         MaxPerMachine=2\nMemoryReservation=1.5G\nCPUReservation=50%\nMoveDelaySec=1h 30min\nSticky=yes\n\
         MoveOrder=start-first\nMachineOf=all:redis@*.service",
    );
    let selector = &requirements.selector;
    assert_eq!(selector.constraints[0].to_string(), "zone in (a, b)");
    let preferences = selector
        .preferences
        .iter()
        .map(|(cost, expression)| (*cost, expression.to_string()));
    let expected = [(-80, "disk=ssd".to_owned()), (50, "spot".to_owned())];
    assert_eq!(preferences.collect::<Vec<_>>(), expected);
    assert_eq!(selector.spread, [(50, "zone".to_owned())]);
    assert_eq!(requirements.avoid_units, [(50, "app@*.service".to_owned())]);
    assert_eq!(requirements.max_per_machine, Some(2));
    assert_eq!(
        (
            requirements.reservation.memory,
            requirements.reservation.cpu
        ),
        (3 << 29, 500)
    );
    assert_eq!((requirements.move_delay, requirements.sticky), (5400, true));
    assert!(requirements.start_first);
    assert!(requirements.peers[0].all && requirements.peers[0].is_pattern());
}

#[test]
fn resource_limits_are_the_default_reservation() {
    let reservation = |text: &str| {
        let file = UnitFile::parse(text.as_bytes()).unwrap();
        let name = UnitName::parse("a.service").unwrap();
        Requirements::from_unit_file(&name, &file).reservation
    };
    let limited = "[Service]\nMemoryMax=2G\nCPUQuota=150%\n";
    assert_eq!(
        (reservation(limited).memory, reservation(limited).cpu),
        (2 << 30, 1500)
    );
    assert_eq!(
        reservation(&format!("{limited}MemoryHigh=1G\n")).memory,
        1 << 30
    );
    let with_reservation = format!("{limited}[X-Fleet]\nMemoryReservation=1M\nCPUReservation=1%\n");
    assert_eq!(
        (
            reservation(&with_reservation).memory,
            reservation(&with_reservation).cpu
        ),
        (1 << 20, 10)
    );
    for option in [
        "MemoryMax=infinity",
        "MemoryMax=50%",
        "MemoryMax=much",
        "CPUQuota=",
    ] {
        assert!(
            reservation(&format!("[Service]\n{option}\n")).is_zero(),
            "{option}"
        );
    }
}

#[test]
fn expressions_are_evaluated_over_metadata() {
    let metadata = [("zone", "a"), ("cores", "16"), ("os", "debian-12")];
    let metadata = metadata
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into();
    let holds = |text: &str| Expression::parse(text).unwrap().matches(&metadata);
    for text in [
        "zone=a",
        "zone==a",
        " zone = a ",
        "zone!=b",
        "rack!=b",
        "zone in (a, b)",
        "zone not in (b,c)",
        "rack not in (b)",
        "cores>8",
        "cores>=16",
        "cores<16.5",
        "cores<=16",
        "zone",
        "!rack",
        "os=~debian-.*",
        "os!~ubuntu.*",
        "rack!~.*",
    ] {
        assert!(holds(text), "{text}");
    }
    for text in [
        "zone=b",
        "rack=b",
        "zone in (b)",
        "zone not in (a)",
        "cores>16",
        "cores<4",
        "zone<4",
        "rack<4",
        "rack",
        "!zone",
        "os=~debian",
        "rack=~.*",
    ] {
        assert!(!holds(text), "{text}");
    }
}

#[test]
fn invalid_values_are_reported_with_their_option() {
    for (line, error) in [
        (
            "Constraint=",
            r#"invalid Constraint "": expected a metadata key, such as `zone` in `zone=a`"#,
        ),
        (
            "Constraint=zone=",
            r#"invalid Constraint "zone=": missing value after `=`"#,
        ),
        (
            "Constraint=cores>many",
            r#"invalid Constraint "cores>many": `many` is not a number"#,
        ),
        (
            "Constraint=zone in a",
            r#"invalid Constraint "zone in a": expected a list such as `(a, b)` after `in`"#,
        ),
        (
            "Constraint=os=~(",
            r#"invalid Constraint "os=~(": malformed regular expression `(`"#,
        ),
        (
            "Prefer=101 zone=a",
            r#"invalid Prefer "101 zone=a": expected [WEIGHT] VALUE with a weight from 1 to 100"#,
        ),
        ("AvoidUnits=[a", r#"invalid pattern "[a": syntax error"#),
        (
            "MaxPerMachine=0",
            r#"invalid MaxPerMachine "0": expected a positive number"#,
        ),
        (
            "MinReady=most",
            r#"invalid MinReady "most": expected a positive number"#,
        ),
        (
            "MemoryReservation=50%",
            r#"invalid MemoryReservation "50%": expected a size such as 512M"#,
        ),
        (
            "CPUReservation=2",
            r#"invalid CPUReservation "2": expected a percentage such as 50%"#,
        ),
        (
            "MoveDelaySec=soon",
            r#"invalid MoveDelaySec "soon": expected a time span such as 90 or 5min"#,
        ),
        (
            "Fence=maybe",
            r#"invalid Fence "maybe": expected yes or no"#,
        ),
        ("Fence=yes\nGlobal=true", "Global cannot be used with Fence"),
        (
            "Global=true\nMoveOrder=start-first",
            "Global cannot be used with MoveOrder=start-first",
        ),
        (
            "Global=true\nRescheduleAfter=3",
            "Global cannot be used with RescheduleAfter",
        ),
        (
            "Fence=yes\n[Service]\nTimeoutStopSec=infinity",
            "Fence= requires a finite TimeoutStopSec=",
        ),
    ] {
        assert_eq!(validation_error(line), error, "{line}");
    }
}

#[test]
fn number_of_values_is_limited() {
    let lines = |line: &str, count: usize| format!("{line}\n").repeat(count);
    for (section, error) in [
        (lines("Conflicts=a b", 129), "258 values: at most 256"),
        (
            lines(r#"MachineOf="a" "b""#, 129),
            "258 values: at most 256",
        ),
        (
            lines("MachineMetadata=a=b", 30_000),
            "30000 values: at most 256",
        ),
        (lines("Constraint=a", 33), "33 expressions: at most 32"),
    ] {
        let error = format!("[X-Fleet] section has {error} are allowed");
        assert_eq!(validation_error(&section), error);
    }
    assert_valid("a.service", &lines("Conflicts=b c", 128));
    assert_valid("a.service", &lines("Prefer=b", 32));
}

/// Uses the maximum number of values, with the patterns that are slowest to match.
#[test]
fn comparing_peers_with_patterns_is_fast() {
    let peers = format!("MachineOf={}\n", "a".repeat(255)).repeat(128);
    let conflicts = format!("Conflicts={}b\n", "*a".repeat(127)).repeat(128);
    assert_valid("a.service", &(peers + &conflicts));
}

#[test]
fn size_of_regular_expressions_is_limited() {
    let large = r"Constraint=id=~\w{200}N";
    assert_eq!(
        validation_error(large),
        r#"invalid Constraint "id=~\\w{200}N": regular expression `\w{200}N` is too large: use smaller repetitions, or `[0-9A-Za-z_]` instead of `\w`"#
    );
    assert_valid("a.service", r"Constraint=id=~\w{3}-\w{3}");
    let stored = parse(&format!("Constraint=zone=a\n{large}"));
    assert_eq!(stored.selector.constraints.len(), 1);
    assert_eq!(
        stored.oversized_constraint.as_deref(),
        Some(r"id=~\w{200}N")
    );
}

#[test]
fn booleans_are_those_of_systemd_and_fleet_1_0() {
    for option in ["Global", "Sticky", "Fence"] {
        for value in [
            "yes", "true", "on", "1", "t", "YES", "no", "false", "off", "0", "f", "False",
        ] {
            assert_valid("a.service", &format!("{option}={value}"));
            assert_valid("a@.service", &format!("{option}={value}"));
        }
        for value in ["flase", "y", "", "2", "yes no"] {
            let error = format!("invalid {option} \"{value}\": expected yes or no");
            assert_eq!(validation_error(&format!("{option}={value}")), error);
            let (name, file) = unit("a@.service", &format!("{option}={value}"));
            assert_eq!(validate(&name, &file).unwrap_err().to_string(), error);
        }
        assert_valid("a@.service", &format!("{option}=%i"));
    }
    // Stored units are read like fleet 1.0 does.
    assert!(!parse("Global=y").global && !parse("Global=flase").global);
}

/// A unit that was stored before the limit existed must not take more memory than others.
#[test]
fn number_of_regular_expressions_of_a_stored_unit_is_limited() {
    let stored = parse(&"Constraint=zone=a\nConstraint=os=~debian-.*\n".repeat(100));
    assert_eq!(stored.selector.constraints.len(), 132);
    assert_eq!(
        stored.oversized_constraint.as_deref(),
        Some("os=~debian-.*")
    );
    let plain = parse(&"Constraint=zone=a\n".repeat(100));
    assert_eq!(
        (plain.selector.constraints.len(), plain.oversized_constraint),
        (100, None)
    );
}
