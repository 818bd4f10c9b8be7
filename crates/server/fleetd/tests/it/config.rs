//! The configuration. The files in `tests/config` contain configurations and what they set.

use std::path::Path;

use fleetd::config::{Config, LoadedConfig, OPTIONS, parse};

use crate::scenario;

#[test]
fn configuration_scenarios() {
    for path in scenario::files("tests/config", "txt") {
        let inputs = scenario::inputs(&std::fs::read_to_string(&path).unwrap());
        let outputs: Vec<String> = inputs.iter().map(|input| load(input)).collect();
        scenario::check(&path, &scenario::print(&inputs, &outputs));
    }
}

#[test]
fn files_of_other_editors_are_read() {
    let text = "agent_ttl=30s\n# comment\nmetadata=a=1,\\\nb=2\n";
    let expected = parse(Some((Path::new("fleet.conf"), text)), std::iter::empty()).unwrap();
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let file = tempfile::NamedTempFile::new().unwrap();
    for bytes in [
        windows.into_bytes(),
        text.replace('\n', "\r").into_bytes(),
        utf16,
    ] {
        std::fs::write(&file, &bytes).unwrap();
        let loaded = fleetd::config::load(Some(file.path()), std::iter::empty());
        assert_eq!(loaded.unwrap(), expected, "{bytes:?}");
    }
}

/// Loads a file, and the variables after a line `environment:`. Returns the warnings and the
/// options that are not at their defaults.
fn load(input: &str) -> String {
    let (file, environment) = input.split_once("environment:\n").unwrap_or((input, ""));
    let variable = |line: &str| {
        line.split_once('=')
            .map(|(k, v)| (k.to_owned(), v.to_owned()))
    };
    let variables = environment.lines().filter_map(variable);
    match parse(Some((Path::new("fleet.conf"), file)), variables) {
        Ok(loaded) => {
            let warnings = loaded
                .warnings
                .iter()
                .map(|warning| format!("warning: {warning}"));
            warnings
                .chain(changed_fields(&loaded.config))
                .collect::<Vec<_>>()
                .join("\n")
        }
        Err(error) => format!("error: {error}"),
    }
}

/// The fields that differ from the default.
fn changed_fields(config: &Config) -> Vec<String> {
    let defaults = fields(&Config::default());
    let fields = fields(config).into_iter();
    fields.filter(|field| !defaults.contains(field)).collect()
}

fn fields(config: &Config) -> Vec<String> {
    let text = format!("{config:#?}");
    let text = text.trim_end_matches("\n}");
    let mut fields: Vec<String> = Vec::new();
    for line in text.lines().skip(1) {
        let inner = line.strip_prefix("    ").unwrap_or(line);
        match fields.last_mut() {
            Some(field) if inner.starts_with([' ', '}', ']', ')']) => {
                field.push_str(inner.trim());
            }
            _ => fields.push(inner.to_owned()),
        }
    }
    fields
        .iter()
        .map(|field| field.trim_end_matches(',').to_owned())
        .collect()
}

/// A text without the marks and links of Markdown.
fn plain(text: &str) -> String {
    let mut plain = String::new();
    for (index, part) in text.split("](").enumerate() {
        let link_end = part.find(')').filter(|_| index > 0);
        plain.push_str(link_end.map_or(part, |end| &part[end + 1..]));
    }
    plain.replace('[', "").replace('`', "\"")
}

#[test]
fn every_default_is_valid() {
    let mut config = Config::default();
    for option in OPTIONS {
        (option.set)(&mut config, option.default).unwrap();
    }
    assert_eq!(config, Config::default());
    assert_eq!(config.cluster_port, api_types::v2::DEFAULT_CLUSTER_PORT);
    assert_eq!(config.store_quota_bytes, store::DEFAULT_QUOTA_BYTES);
}

/// `unitfiles/fleet.conf` has every option in a comment, with its text and default.
#[test]
fn sample_file_has_every_option() {
    let path = Path::new("../../../unitfiles/fleet.conf");
    let present = std::fs::read_to_string(path).unwrap();
    let mut sample = format!("{}\n", present.split_once("\n\n").unwrap().0);
    for option in OPTIONS {
        sample += "\n#";
        for word in plain(option.text)
            .split_whitespace()
            .chain(option.reload.then_some("Reloadable."))
        {
            let is_full = sample.lines().next_back().unwrap().len() + word.len() >= 100;
            sample.extend([if is_full { "\n# " } else { " " }, word]);
        }
        sample.extend(["\n#", option.name, "=", option.default, "\n"]);
    }
    testkit::scenario::check(path, &sample);
    let unchanged = parse(Some((Path::new("fleet.conf"), &sample)), std::iter::empty());
    assert_eq!(unchanged.unwrap(), LoadedConfig::default());
}

/// `docs/reference/configuration.md` has every option in a table.
#[test]
fn reference_page_has_every_option() {
    let rows = OPTIONS.iter().map(|it| {
        let default = format!("`{}`", it.default).replace("``", "");
        let change = if it.reload { "reload" } else { "restart" };
        format!("| `{}` | {default} |{} | {change} |\n", it.name, it.text)
    });
    testkit::scenario::check_table(
        "reference/configuration.md",
        "Options",
        &String::from_iter(rows),
    );
}
