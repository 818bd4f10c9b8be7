//! Texts that a scenario cannot show: invisible characters, and great sizes.

use crate::{Files, describe};

fn with_env(text: &str) -> Files {
    Files([(".env".to_owned(), text.to_owned())].into())
}

/// Docker Compose 5.5 reads these words from each text.
#[test]
fn yaml_beyond_the_standard_is_read_as_by_compose() {
    for (command, words) in [
        (" [\n        \"a\", b,\n    ]", "a b"),
        (" [\na,\n\"b\"\n]", "a b"),
        (" [ # ä\n\t\"a\",\n\t\"b\"\n\t]", "a b"),
        (" [\r\n    \"a\",\r\n    \"b\"\r\n    ]", "a b"),
        (" \"a\n    b\nc\n\"", "a b c"),
        (" 'a ''b''\n\tc'", "a b c"),
        (r#" "a \'b\'""#, "a b"),
        ("\n    >-\n      a\n      b", "a b"),
        (" [\"a\"\n\t, b]", "a b"),
        ("\ta b", "a b"),
        (" [ä, -, b, -]", "ä - b -"),
        (" \"a\"# b", "a"),
        (" [a]# b", "a"),
    ] {
        let text = format!("services:\n  a:\n    command:{command}\n    image: x\n");
        let result = describe(&text, &Files::default());
        assert!(
            result.contains(&format!("\nExec={words}\n")),
            "{text}{result}"
        );
    }
}

#[test]
fn malformed_yaml_is_refused() {
    for rest in [
        "    command: [a\n    user: b\n",
        "    command: \"a\n",
        "    ports:\n\t- 80\n",
    ] {
        let result = describe(
            &format!("services:\n  a:\n    image: x\n{rest}"),
            &Files::default(),
        );
        assert!(result.contains("malformed YAML"), "{rest}{result}");
    }
}

#[test]
fn a_no_break_space_is_named() {
    for rest in ["", "    user: b\n"] {
        let result = describe(
            &format!("services:\n  a:\n    image:\u{a0}x\n{rest}"),
            &Files::default(),
        );
        assert!(result.contains("line 3 has a no-break space"), "{result}");
    }
}

#[test]
fn lines_of_variables_may_end_in_any_way() {
    for end in ["\n", "\r\n", "\r"] {
        let result = describe(
            "services: {a: {image: $A$B}}",
            &with_env(&format!("A=x{end}B=y{end}")),
        );
        assert!(result.contains("library/xy\n"), "{result}");
    }
}

#[test]
fn variables_are_limited() {
    let large = format!("A={}\nB={}\n", "x".repeat(1000), "$A".repeat(900));
    let copies = String::from_iter((0..5000).map(|it| format!("C{it}=$B\n")));
    for (more, key, item) in [
        (&*copies, "dns", "a,"),
        ("", "dns", "$B,"),
        ("", "env_file", ".env,"),
    ] {
        let text = format!(
            "services: {{a: {{image: x, {key}: [{}]}}}}",
            item.repeat(5000)
        );
        let result = describe(&text, &with_env(&format!("{large}{more}")));
        assert!(
            result.starts_with("error 1: the variables expand to more than 32 MiB"),
            "{key}"
        );
    }
}

#[test]
fn aliases_and_depth_are_limited() {
    let mut laughs = "a0: &a0 lol\n".to_owned();
    for level in 1..20 {
        let earlier = format!("*a{}, ", level - 1).repeat(9);
        laughs += &format!("a{level}: &a{level} [{earlier}]\n");
    }
    for text in [laughs, "[".repeat(100) + &"]".repeat(100)] {
        let result = describe(&text, &Files::default());
        assert!(
            result.contains("nested too deeply, or its aliases"),
            "{result}"
        );
    }
}
