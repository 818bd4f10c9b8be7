//! Values in quotes, and domains as people type them.

use model::Requirements;
use model::requirements::{AutoPorts, Exposure, standard_spelling, validate};
use unitfile::{UnitFile, UnitName};

fn unit(line: &str) -> (UnitName, UnitFile) {
    let text = format!("[X-Fleet]\nPort=http:80\n{line}");
    (
        UnitName::parse("app@7.service").unwrap(),
        UnitFile::parse(text.as_bytes()).unwrap(),
    )
}

fn meaning(line: &str) -> (Requirements, Exposure) {
    let (name, file) = unit(line);
    validate(&name, &file).expect(line);
    (
        Requirements::from_unit_file(&name, &file),
        Exposure::of(&name, &file, &AutoPorts::new()),
    )
}

#[test]
fn another_spelling_means_the_same() {
    for (typed, standard) in [
        ("Domain=a.com, b.com,c.com", "Domain=a.com  b.com\tc.com"),
        ("Domain=\"a.com\", 'b.com'", "Domain=a.com b.com"),
        ("Domain=a.com.", "Domain=HTTPS://A.com/"),
        ("Domain=a.com:443/api/*", "Domain=a.com/api"),
        ("Domain=http://a.com:80/*", "Domain=http://a.com"),
        (
            "Domain=%i.BÄckerei.example",
            "Domain=%i.xn--bckerei-5wa.example",
        ),
        (
            "Domain=ba\u{308}ckerei.example",
            "Domain=xn--bckerei-5wa.example",
        ),
        ("Port=\"metrics:auto\"", "Port=metrics:auto"),
        ("Port='808%i'", "Port=8087"),
        ("PublicPort=\"http 443\"", "PublicPort=http 443"),
        (
            "HealthCheck=\"http://localhost/\"",
            "HealthCheck=http://localhost/",
        ),
        (
            "HealthCheck=\"test -e '/a b'\"",
            "HealthCheck=test -e '/a b'",
        ),
    ] {
        assert_eq!(meaning(typed), meaning(standard), "{typed}");
    }
}

#[test]
fn the_quotes_of_a_command_stay() {
    for command in [r#""/opt/my app/check""#, r#""true""#, r#""test" -e "/a""#] {
        assert_eq!(standard_spelling("HealthCheck", command), command);
    }
}

#[test]
fn a_refusal_names_the_cause() {
    for (line, cause) in [
        ("Domain=a.com *.a.com", "no wildcard"),
        ("Domain=a.com:80", "no port"),
        ("Domain=http://a.com:443", "no port"),
        ("Domain=a.com/api*", "path without a wildcard"),
        ("Domain=10.0.0.1", "IP address"),
        ("Domain=a.com # shop", "comment"),
        ("Domain=ws://a.com", "scheme"),
        ("Domain=ä%i.com", "host names"),
        ("Domain=,", "host names"),
        ("Domain=.", "host names"),
        ("Domain=“a.com”", "quotes"),
        ("Port=\"81", "quotes"),
        ("PublicPort=80'", "quotes"),
        ("HealthCheck=\"http://localhost/", "quotes"),
    ] {
        let (name, file) = unit(line);
        let error = validate(&name, &file).expect_err(line).to_string();
        assert!(error.contains(cause), "{error}");
    }
}
