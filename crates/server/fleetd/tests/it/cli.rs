//! The command line, and errors at the start.

use std::process::{Command, Output};

fn fleetd(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_fleetd"));
    command.args(arguments).env_clear();
    command.output().unwrap()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn version_flag_has_three_forms() {
    for argument in ["--version", "-version", "version"] {
        let output = fleetd(&[argument]);
        assert_eq!(
            String::from_utf8_lossy(&output.stdout),
            concat!("fleetd version ", env!("CARGO_PKG_VERSION"), "\n")
        );
        assert_eq!(output.status.code(), Some(0));
    }
}

#[test]
fn invalid_arguments_print_the_usage() {
    let extra_argument = fleetd(&["start"]);
    assert!(
        stderr(&extra_argument)
            .contains("takes no arguments. Did you mean to invoke fleetctl instead?\nUsage of")
    );
    assert_eq!(extra_argument.status.code(), Some(1));
    let unknown_flag = fleetd(&["--verbosity=1"]);
    assert!(
        stderr(&unknown_flag).starts_with("flag provided but not defined: -verbosity\nUsage of")
    );
    assert_eq!(unknown_flag.status.code(), Some(2));
    let missing_value = fleetd(&["-config"]);
    assert!(stderr(&missing_value).starts_with("flag needs an argument: -config"));
    assert_eq!(missing_value.status.code(), Some(2));
}

#[test]
fn invalid_option_is_reported_with_file_and_line() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("fleet.conf");
    std::fs::write(&path, "public_ip=10.0.0.1\ntoken_limit=none\n").unwrap();
    let path = path.to_str().unwrap();
    let output = fleetd(&["--config", path]);
    let expected = format!(
        "fleetd: {path}:2: option token_limit: invalid value \"none\": expected an integer\n"
    );
    assert_eq!((stderr(&output), output.status.code()), (expected, Some(1)));
}

#[test]
fn missing_config_file_is_reported() {
    let missing = fleetd(&["--config=/nonexistent/fleet.conf"]);
    let message = stderr(&missing);
    assert!(
        message
            .starts_with("fleetd: Unable to use config file /nonexistent/fleet.conf: No such file"),
        "{message}"
    );
    let directory = fleetd(&["--config", "/"]);
    assert_eq!(
        stderr(&directory),
        "fleetd: Provided config / is a directory, not a file\n"
    );
    assert_eq!(
        (missing.status.code(), directory.status.code()),
        (Some(1), Some(1))
    );
}

#[test]
fn check_warns_of_a_certificate_that_cannot_be_used_with_etcd() {
    let dir = tempfile::tempdir().unwrap();
    let check = |pem: &str| {
        let (files, config) = (dir.path().join("client.pem"), dir.path().join("fleet.conf"));
        std::fs::write(&files, pem).unwrap();
        let options =
            ["cafile", "certfile", "keyfile"].map(|it| format!("etcd_{it}={}\n", files.display()));
        std::fs::write(
            &config,
            format!("etcd_servers=https://127.0.0.1:9\n{}", options.concat()),
        )
        .unwrap();
        let output = fleetd(&["--check-config", "--config", config.to_str().unwrap()]);
        assert_eq!(output.status.code(), Some(0));
        stderr(&output)
    };
    let key = rcgen::KeyPair::generate().unwrap();
    let parameters = rcgen::CertificateParams::default();
    let certificate = parameters.self_signed(&key).unwrap().pem();
    assert_eq!(check(&(certificate.clone() + &key.serialize_pem())), "");
    let key = key.serialize_pem();
    let said = check(&format!("{}{key}", include_str!("version-1.pem")));
    assert!(
        said.contains("client.pem") && said.contains("X.509 version 1"),
        "{said}"
    );
    let other_key = rcgen::KeyPair::generate().unwrap().serialize_pem();
    let said = check(&(certificate + &other_key));
    assert!(said.contains("KeyMismatch"), "{said}");
}
