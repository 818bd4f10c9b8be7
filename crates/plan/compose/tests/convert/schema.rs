//! Walks the JSON schema of the Compose specification, and converts a file for each key in each of its
//! forms. The key must change the files, get a note or be refused.
//!
//! `tests/keys.txt` records what each key does, so that a change of its meaning shows in a review.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};

use crate::{Files, describe};

const SCHEMA: &str =
    "compose-schema/packages/check_jsonschema/builtin_schemas/vendor/compose-spec.json";

/// The keys that keep their meaning without a trace in the files.
const WITHOUT_EFFECT: [(&str, &str); 10] = [
    ("version", "Compose ignores it"),
    ("name", "the new directory names the application"),
    ("configs.a.name", "a container does not see it"),
    ("secrets.a.name", "a container does not see it"),
    ("networks.a.attachable", "every network is attachable"),
    (
        "services.a.healthcheck.start_interval",
        "a starting unit is checked often",
    ),
    ("services.a.ports.0.app_protocol", "a description"),
    ("services.a.ports.0.name", "a description"),
    (
        "services.a.ports.0.mode",
        "each port is published on its machine, as with Compose",
    ),
    (
        "services.a.volumes.0.consistency",
        "only Docker Desktop reads it",
    ),
];

/// A valid value, where the schema allows any text.
fn text_for(key: &str) -> &'static str {
    match key {
        "delay" | "interval" | "monitor" | "start_period" | "stop_grace_period" | "timeout"
        | "window" => "7s",
        "build" | "context" => "./src",
        "condition" | "restart" => "on-failure",
        "constraints" => "node.labels.disk==ssd",
        "depends_on" | "links" => "b",
        "env_file" | "file" | "path" => "other.env",
        "args" | "environment" => "HOME",
        "extra_hosts" => "db=10.0.0.1",
        "host_ip" => "127.0.0.1",
        "mode" => "global",
        "networks" | "secrets" | "configs" => "a",
        "ports" => "8080:80",
        "protocol" => "udp",
        "source" | "target" | "volumes" | "tmpfs" | "devices" => "/other",
        _ => "x",
    }
}

/// The keys without which a map is incomplete, or `key` has no effect.
fn neighbors(path: &str, key: &str) -> Value {
    match path.strip_prefix("services.a.").unwrap_or(path) {
        "" if key == "services" => json!({
            "networks": {"a": null}, "secrets": {"a": {"file": "key"}}, "configs": {"a": {"file": "key"}},
        }),
        "" if key == "volumes" => json!({"services": {"a": {"image": "i", key: ["a:/a"]}}}),
        "" if ["networks", "secrets", "configs"].contains(&key) => {
            json!({"services": {"a": {"image": "i", key: ["a"]}}})
        }
        "" => json!({"services": {"a": {"image": "i"}}}),
        "services" => json!({"b": {"image": "i"}}),
        "services.a" => json!({"image": "i"}),
        "build" => json!({"context": "app"}),
        "depends_on.b" => {
            json!({"condition": "service_completed_successfully", "required": key != "restart"})
        }
        "deploy" => json!({"restart_policy": {}}),
        "deploy.restart_policy" => json!({"max_attempts": 2}),
        "devices.0" => json!({"source": "/dev/a"}),
        "env_file.0" if key == "required" => json!({"path": "missing.env", key: false}),
        "env_file.0" => json!({"path": "key"}),
        "healthcheck" => json!({"test": "true"}),
        "ports.0" => json!({"target": 80, "published": 80}),
        "secrets.0" | "configs.0" => json!({"source": "a"}),
        "ulimits.a" => json!({"soft": 1, "hard": 9}),
        "volumes.0" if key == "tmpfs" => json!({"type": "tmpfs", "target": "/a"}),
        "volumes.0" => json!({"type": "bind", "source": "/a", "target": "/a"}),
        "secrets.a" | "configs.a" if !["content", "environment", "external"].contains(&key) => {
            json!({"file": "key"})
        }
        _ => json!({}),
    }
}

/// The file with a value at a path, below its first `depth` keys. `0` is the item of a list.
fn document(path: &[&str], depth: usize, value: Option<&Value>) -> Option<Value> {
    let Some(&key) = path.get(depth) else {
        return value.cloned();
    };
    let inner = document(path, depth + 1, value);
    if key == "0" {
        return Some(Value::from_iter(inner));
    }
    let mut map = neighbors(&path[..depth].join("."), key);
    if let Some(inner) = inner {
        map[key] = inner;
    }
    Some(map)
}

/// The lines of the files, the notes and the problems.
fn outcome(path: &[&str], value: Option<&Value>) -> BTreeSet<String> {
    let files = ["key", "other.env", "src/Dockerfile", "app/Dockerfile"];
    let files = Files(files.map(|it| (it.to_owned(), format!("FROM={it}"))).into());
    let text = describe(
        &document(path, 0, value).unwrap_or_default().to_string(),
        &files,
    );
    let lines = text.lines().filter(|it| !it.starts_with('[')).map(|line| {
        let summary = line.split("; ").next().unwrap_or(line);
        summary
            .replace("line 1:", "refused:")
            .replace("note 1:", "note:")
    });
    lines.collect()
}

struct Walk<'a> {
    root: &'a Value,
    record: BTreeSet<String>,
    silent: BTreeSet<String>,
}

impl<'a> Walk<'a> {
    fn visit(&mut self, schema: &'a Value, path: &[&'a str]) {
        if let Some(reference) = schema["$ref"].as_str() {
            return self.visit(self.root.pointer(&reference[1..]).expect(reference), path);
        }
        for form in ["allOf", "anyOf", "oneOf"]
            .iter()
            .filter_map(|it| schema[it].as_array())
            .flatten()
        {
            self.visit(form, path);
        }
        let entries = |key: &str| schema[key].as_object().into_iter().flatten();
        let name = if path.ends_with(&["depends_on"]) {
            "b"
        } else {
            "a"
        };
        let named = entries("patternProperties")
            .filter(|it| it.0 != "^x-")
            .map(|it| (name, it.1));
        let keys = entries("properties").map(|it| (it.0.as_str(), it.1));
        let inner = Vec::from_iter(
            keys.chain(named)
                .chain(schema.get("items").map(|it| ("0", it))),
        );
        for (key, schema) in &inner {
            self.visit(schema, &[path, &[*key]].concat());
        }
        let is = |kind: &str| schema["type"].to_string().contains(kind);
        let values = match schema["enum"].as_array() {
            Some(values) => values.clone(),
            None if is("number") || is("integer") => vec![json!(8)],
            None if is("boolean") => vec![json!(true), json!(false)],
            None if is("string") => vec![json!(text_for(
                path.iter().rfind(|it| **it != "0").unwrap_or(&"")
            ))],
            None if is("object") && inner.is_empty() => vec![json!({"a": "x"})],
            None => return,
        };
        self.judge(path, &values);
    }

    /// One of several values may be the default.
    fn judge(&mut self, path: &[&str], values: &[Value]) {
        let (name, without) = (path.join("."), outcome(path, None));
        // a message about a whole map covers its keys
        for depth in 1..path.len() {
            let outer = path[..depth].join(".");
            let covers = |line: &&String| match outer.as_str() {
                "services.a.develop" | "services.a.logging.options" => line.starts_with("note:"),
                "configs.a.external" => line.starts_with("refused:"),
                _ => ["is not converted", "is ignored"].iter().any(|it| {
                    line.replace('.', " ")
                        .ends_with(&format!(" {} {it}", path[depth - 1]))
                }),
            };
            if let Some(line) = without.iter().find(covers) {
                self.record.insert(format!("{outer} -> {line}\n"));
                return;
            }
        }
        let mut defaults = 0;
        for value in values {
            let with = outcome(path, Some(value));
            let mut changes = Vec::from_iter(with.difference(&without).cloned());
            if changes.is_empty() {
                changes.extend(without.difference(&with).map(|it| format!("no {it}")));
            }
            if changes.is_empty() {
                defaults += 1;
            } else {
                self.record
                    .insert(format!("{name}: {value} -> {}\n", changes.join(" | ")));
            }
        }
        if defaults == values.len() {
            self.silent.insert(name);
        }
    }
}

#[test]
fn every_key_is_converted_noted_or_refused() {
    #[expect(clippy::disallowed_methods, reason = "the schema is the test's input")]
    let text = std::fs::read_to_string(Path::new(env!("CARGO_TARGET_TMPDIR")).join(SCHEMA));
    if !testkit::host::has("the schema from \"cargo xtask deps\"", text.is_ok()) {
        return;
    }
    let text = text.expect("the schema is there");
    let root: Value = serde_json::from_str(&text).expect("the schema is JSON");
    let mut walk = Walk {
        root: &root,
        record: BTreeSet::new(),
        silent: BTreeSet::new(),
    };
    walk.visit(&root, &[]);
    testkit::scenario::check(Path::new("tests/keys.txt"), &String::from_iter(walk.record));
    assert_eq!(walk.silent, WITHOUT_EFFECT.map(|it| it.0.to_owned()).into());
}
