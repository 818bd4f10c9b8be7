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

/// An option with its default and its text.
type Row = (String, String, String);

fn rows() -> Vec<Row> {
    let rows = OPTIONS.iter();
    rows.map(|option| {
        let text = plain(option.text);
        (option.name.to_owned(), option.default.to_owned(), text)
    })
    .collect()
}

/// A text without line breaks, quotes, and the marks and links of Markdown.
fn plain(text: &str) -> String {
    let mut plain = String::new();
    for (index, part) in text.split("](").enumerate() {
        let link_end = part.find(')').filter(|_| index > 0);
        plain.push_str(link_end.map_or(part, |end| &part[end + 1..]));
    }
    plain.retain(|character| !matches!(character, '`' | '"' | '['));
    plain.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The names of the options that are reloaded, as the documents list them.
fn reloaded() -> String {
    let options = OPTIONS.iter().filter(|option| option.reload);
    options.map(|it| it.name).collect::<Vec<_>>().join(", ")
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
    let sample = include_str!("../../../../../unitfiles/fleet.conf");
    let (header, options) = sample.split_once("\n\n").unwrap();
    assert!(header.contains(&reloaded()), "{header}");
    let options = options.split("\n\n").map(|paragraph| {
        let (text, setting) = paragraph.trim_end().rsplit_once("\n#").unwrap();
        let (name, default) = setting.split_once('=').unwrap();
        let text = plain(&format!("\n{text}").replace("\n# ", " "));
        (name.to_owned(), default.to_owned(), text)
    });
    assert_eq!(options.collect::<Vec<Row>>(), rows());
    let unchanged = parse(Some((Path::new("fleet.conf"), sample)), std::iter::empty());
    assert_eq!(unchanged.unwrap(), LoadedConfig::default());
}

/// `docs/reference/configuration.md` has every option in a table.
#[test]
fn reference_page_has_every_option() {
    let page = include_str!("../../../../../docs/reference/configuration.md");
    assert!(page.contains(&reloaded()));
    let table_rows = page.lines().filter(|line| line.starts_with("| `"));
    let table_rows = table_rows.map(|line| {
        let cells: Vec<String> = line.split('|').map(plain).collect();
        let [_, name, default, text, _] = &cells[..] else {
            panic!("{line}");
        };
        (name.clone(), default.clone(), text.clone())
    });
    let (mut documented, mut expected): (Vec<Row>, _) = (table_rows.collect(), rows());
    documented.sort();
    expected.sort();
    assert_eq!(documented, expected);
}
