//! Properties of the parser: it never panics, and printed files parse to the same options.

use proptest::prelude::*;
use unitfile::{MAX_LINE_LENGTH, UnitFile, UnitName, UnitOption};

proptest! {
    #[test]
    fn parsing_arbitrary_bytes_does_not_panic(bytes: Vec<u8>) {
        let _ = UnitFile::parse(&bytes);
    }

    #[test]
    fn printed_file_parses_to_the_same_file(text in r"([\[\]#;=\\ \r\n]|[AB]|\[S\]\n|A=|\\\n){0,40}") {
        if let Ok(file) = UnitFile::parse(text.as_bytes()) {
            file.check_read_options().unwrap();
            let stored = UnitFile::from_canonical(&file.to_string()).unwrap();
            prop_assert_eq!(stored.to_string(), file.to_string());
            let submitted_again = UnitFile::parse(file.to_string().as_bytes()).unwrap();
            prop_assert!(submitted_again.means_the_same(&file));
        }
    }

    #[test]
    fn accepted_options_survive_printing(options in prop::collection::vec(option(), 0..6)) {
        if let Ok(file) = UnitFile::from_options(options.clone()) {
            let parsed = UnitFile::from_canonical(&file.to_string()).unwrap();
            prop_assert_eq!(parsed.hash(), file.hash());
            prop_assert_eq!(parsed.options().len(), options.len());
        }
    }

    #[test]
    fn parsing_arbitrary_names_does_not_panic(name: String) {
        let _ = UnitName::parse(&name).map(|name| (name.unit_type(), name.template()));
    }
}

fn option() -> impl Strategy<Value = UnitOption> {
    let text = r"([\[\]#;=\\ \r\n]|[AB]|\\\n){0,4}";
    (text, text, text).prop_map(|(section, name, value)| UnitOption {
        section,
        name,
        value,
    })
}

fn option_of(section: &str, name: &str, value: &str) -> UnitOption {
    let (section, name, value) = (section.to_owned(), name.to_owned(), value.to_owned());
    UnitOption {
        section,
        name,
        value,
    }
}

#[test]
fn options_that_would_inject_others_are_refused() {
    for (section, name, value) in [
        ("S", "A", "b\nC=d\n[T]\nE=f"),
        ("S", "#A", "lost"),
        ("S]\n[T", "A", "b"),
        ("S", "A", r"swallows the next line \"),
        ("S", "A\nB", "b"),
        ("S", "A", " trimmed "),
    ] {
        let first = option_of("First", "ok", "one \\\n two");
        let options = vec![first, option_of(section, name, value)];
        let error = UnitFile::from_options(options).expect_err(value);
        assert_eq!(error.line, if section == "S" { 6 } else { 7 }, "{error}");
    }
}

#[test]
fn continuation_lines_and_empty_options_are_accepted() {
    let options = vec![
        option_of("S", "A", "one \\\n two \\\n"),
        option_of("", "", ""),
    ];
    let file = UnitFile::from_options(options.clone()).unwrap();
    assert_eq!(file.to_string(), "[S]\nA=one \\\n two \\\n\n\n[]\n=\n");
    assert_eq!(
        UnitFile::from_canonical(&file.to_string())
            .unwrap()
            .options(),
        options
    );
}

#[test]
fn options_that_systemd_would_not_find_are_noticed() {
    let user = option_of("S", "User", "nobody");
    for value in ["one \\\n# comment", "cut\roff"] {
        let options = vec![option_of("S", "A", value), user.clone()];
        let file = UnitFile::from_options(options).unwrap();
        let error = file.check_read_options().expect_err(value);
        assert!(error.to_string().contains("would not read back"), "{error}");
    }
    // the options of drop-ins come last, whatever their section is
    let instances = option_of("X-Fleet", "Instances", "3");
    let file = UnitFile::from_options(vec![user.clone(), instances, user.clone()]).unwrap();
    file.check_read_options().unwrap();
    // Earlier versions of fleetctl take the second line for a part of the first.
    let file = UnitFile::from_options(vec![option_of("S", "A", "C:\\\\\nUser=nobody")]).unwrap();
    file.check_read_options().unwrap();
    assert_eq!(file.values("S", "User").next(), Some("nobody"));
}

#[test]
fn long_lines_are_read_up_to_the_limit_of_systemd() {
    let parse = |length: usize| {
        let line = format!("A={}", "x".repeat(length - 2));
        UnitFile::parse(format!("[S]\nB=1\n{line}\n").as_bytes())
    };
    assert!(parse(MAX_LINE_LENGTH).is_ok());
    let error = parse(MAX_LINE_LENGTH + 1).unwrap_err();
    assert_eq!(
        error.to_string(),
        "line 3: line too long (max 1 MiB, with the lines that continue it)"
    );
}
