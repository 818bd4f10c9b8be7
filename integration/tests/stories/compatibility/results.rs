//! Whether a program that was written for one result can do with another.

use std::collections::BTreeSet;
use std::fmt;
use std::mem::discriminant;

use serde_json::Value;

/// Fields of JSON that differ from run to run. Only their types are compared.
const VARYING: [&str; 10] = [
    "since", "time", "version", "revision", "cursor", "id", "expires", "leader", "started", "ended",
];

/// The result of a command.
pub(crate) struct Outcome {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    /// For people; it is not compared.
    pub(crate) stderr: String,
}

impl Outcome {
    /// Whether the exit code and the output are those of `earlier`. JSON may have further fields.
    pub(crate) fn continues(&self, earlier: &Outcome) -> bool {
        let is_same_json = || {
            let values = json(&self.stdout).zip(json(&earlier.stdout));
            values.is_some_and(|(now, earlier)| lost(&now, &earlier, "").is_empty())
        };
        self.code == earlier.code && (self.stdout == earlier.stdout || is_same_json())
    }

    /// Names the values of JSON that `earlier` had and this result lacks, a line each.
    pub(crate) fn lost_values(&self, earlier: &Outcome) -> String {
        let values = json(&self.stdout).zip(json(&earlier.stdout));
        let lost = values.map(|(now, earlier)| lost(&now, &earlier, ""));
        String::from_iter(lost.into_iter().flatten().map(|line| line + "\n"))
    }

    /// Whether the exit code is that of `earlier`, and the output has all its lines.
    pub(crate) fn has_lines_of(&self, earlier: &Outcome) -> bool {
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

/// Describes each value of `earlier` that `now` lacks. `path` leads to both.
fn lost(now: &Value, earlier: &Value, path: &str) -> Vec<String> {
    let varies = VARYING.iter().any(|it| path.ends_with(&format!(".{it}")));
    match (now, earlier) {
        _ if varies && discriminant(now) == discriminant(earlier) => Vec::new(),
        (Value::Array(now), Value::Array(earlier)) if now.len() == earlier.len() => {
            let pairs = now.iter().zip(earlier).enumerate();
            Vec::from_iter(
                pairs.flat_map(|(index, (a, b))| lost(a, b, &format!("{path}[{index}]"))),
            )
        }
        (Value::Object(now), Value::Object(earlier)) => Vec::from_iter(earlier.iter().flat_map(
            |(field, earlier)| match now.get(field) {
                Some(now) => lost(now, earlier, &format!("{path}.{field}")),
                None => vec![format!("{path}.{field} is missing")],
            },
        )),
        _ if now == earlier => Vec::new(),
        _ => vec![format!("{path} differs")],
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
