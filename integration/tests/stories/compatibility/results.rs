//! Whether a program that was written for one result can do with another.

use std::collections::BTreeSet;
use std::fmt;

use serde_json::Value;

/// Fields of JSON that differ from run to run. Only their types are compared.
const VARYING: [&str; 10] = [
    "since", "time", "version", "revision", "cursor", "id", "expires", "leader", "started", "ended",
];

/// The result of a command.
pub(super) struct Outcome {
    pub(super) code: Option<i32>,
    pub(super) stdout: String,
    /// For people; it is not compared.
    pub(super) stderr: String,
}

impl Outcome {
    /// Whether the exit code and the output are those of `earlier`. JSON may have further fields.
    pub(super) fn continues(&self, earlier: &Outcome) -> bool {
        let is_same_json = || {
            let values = json(&self.stdout).zip(json(&earlier.stdout));
            values.is_some_and(|(now, earlier)| extends(&now, &earlier))
        };
        self.code == earlier.code && (self.stdout == earlier.stdout || is_same_json())
    }

    /// Whether the exit code is that of `earlier`, and the output has all its lines.
    pub(super) fn has_lines_of(&self, earlier: &Outcome) -> bool {
        let lines = BTreeSet::from_iter(self.stdout.lines());
        self.code == earlier.code && earlier.stdout.lines().all(|it| lines.contains(it))
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Outcome {
            code,
            stdout,
            stderr,
        } = self;
        writeln!(
            f,
            "exit {}\n{stdout:.4000}\nstderr: {stderr:.1000}",
            code.unwrap_or(-1)
        )
    }
}

/// The values of a text that is a sequence of JSON values.
fn json(text: &str) -> Option<Value> {
    let values = serde_json::Deserializer::from_str(text).into_iter();
    values.collect::<Result<_, _>>().ok().map(Value::Array)
}

fn extends(now: &Value, earlier: &Value) -> bool {
    match (now, earlier) {
        (Value::Array(now), Value::Array(earlier)) => {
            now.len() == earlier.len() && now.iter().zip(earlier).all(|(a, b)| extends(a, b))
        }
        (Value::Object(now), Value::Object(earlier)) => earlier.iter().all(|(field, earlier)| {
            now.get(field).is_some_and(|now| {
                let is_same_type = std::mem::discriminant(now) == std::mem::discriminant(earlier);
                extends(now, earlier) || (VARYING.contains(&field.as_str()) && is_same_type)
            })
        }),
        _ => now == earlier,
    }
}

#[test]
fn json_may_gain_fields_and_nothing_else() {
    let outcome = |code, stdout: &str| Outcome {
        code: Some(code),
        stdout: stdout.to_owned(),
        stderr: String::new(),
    };
    let earlier = outcome(0, r#"[{"name":"a","since":1}]"#);
    assert!(outcome(0, r#"[{"name":"a","since":2,"new":true}]"#).continues(&earlier));
    assert!(!outcome(1, &earlier.stdout).continues(&earlier));
    for changed in [
        r#"[{"name":"b","since":1}]"#,
        r#"[{"name":"a","since":"1"}]"#,
        r#"[{"name":"a"}]"#,
        r#"[{"name":"a","since":1}] done"#,
        "[]",
    ] {
        assert!(!outcome(0, changed).continues(&earlier), "{changed}");
    }
}
