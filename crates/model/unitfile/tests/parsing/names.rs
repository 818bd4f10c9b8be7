//! Which unit names are accepted, and the error messages for others.

use unitfile::{NameError, UnitName, UnitType, expand_specifiers};

fn error(name: &str) -> String {
    UnitName::parse(name).expect_err(name).to_string()
}

#[test]
fn message_is_that_of_the_first_broken_rule() {
    let long = format!("{}.service", "x".repeat(248));
    let messages = [
        ("", "unit name cannot be empty"),
        (&long, "unit name exceeds maximum length (255)"),
        ("foo", r#"unit name must contain ".""#),
        ("foo@ .", r#"unit name cannot end in ".""#),
        ("foo.bar", r#"invalid unit type: "bar""#),
        ("foo.Service", r#"invalid unit type: "Service""#),
        ("f o@x.mount", r#"invalid unit type for template: "mount""#),
        ("f o.service", "invalid character ' ' in unit name"),
        ("fé!.service", "invalid character 'é' in unit name"),
        ("@f\n.service", r"invalid character '\n' in unit name"),
        ("@foo.service", r#"unit name cannot start in "@""#),
        (".service", r#"unit name cannot start in ".""#),
    ];
    for (name, message) in messages {
        assert_eq!(error(name), message, "{name:?}");
    }
}

#[test]
fn types_that_systemd_cannot_load_are_refused() {
    for suffix in ["busname", "scope", "snapshot"] {
        let error = UnitName::parse(&format!("a.{suffix}")).unwrap_err();
        assert_eq!(error, NameError::UnknownType(suffix.to_owned()));
    }
}

#[test]
fn unusual_names_are_accepted_as_by_fleet_1_0() {
    let longest = format!("{}.service", "x".repeat(247));
    let names = [
        r"a\x2db.mount",
        "-x.service",
        "foo.bar.service",
        "foo@@.service",
        "foo@b@.service",
    ];
    for name in names.into_iter().chain(["foo@1.target", longest.as_str()]) {
        assert_eq!(UnitName::parse(name).unwrap().as_str(), name);
    }
}

#[test]
fn suffix_is_the_type() {
    for unit_type in UnitType::ALL {
        let name = UnitName::parse(&format!("a.{unit_type}")).unwrap();
        assert_eq!(name.unit_type(), unit_type);
    }
}

#[test]
fn names_are_split_into_parts() {
    let parts = |name: &str| {
        let name = UnitName::parse(name).unwrap();
        let template = name.template().map_or("-".to_owned(), |t| t.to_string());
        let instance = name.instance().unwrap_or("-").to_owned();
        format!(
            "{} {} {template} {instance:?} {}",
            name.stem(),
            name.prefix(),
            name.is_template()
        )
    };
    assert_eq!(parts("foo.service"), r#"foo foo - "-" false"#);
    assert_eq!(parts("foo@.service"), r#"foo@ foo - "" true"#);
    assert_eq!(
        parts("foo@bar.service"),
        r#"foo@bar foo foo@.service "bar" false"#
    );
    assert_eq!(
        parts("foo@a@b.c.service"),
        r#"foo@a@b.c foo foo@.service "a@b.c" false"#
    );
}

#[test]
fn specifiers_are_expanded_in_order() {
    let name = UnitName::parse("foo@bar.service").unwrap();
    assert_eq!(
        expand_specifiers("%n %N %p %i", &name),
        "foo@bar.service foo@bar foo bar"
    );
    assert_eq!(
        expand_specifiers("%%n %H %m %", &name),
        "%foo@bar.service %H %m %"
    );
    let plain = UnitName::parse("foo.service").unwrap();
    assert_eq!(expand_specifiers("[%i]", &plain), "[]");
}
