//! Merges the documents of a file, by Compose's rules for override files.

use std::collections::BTreeMap;

use crate::mounts::Mount;
use crate::types::PAIRS;
use crate::yaml::{Merge, Node, Value};

/// A later value replaces these lists.
const COMMANDS: [&str; 3] = ["command", "entrypoint", "test"];

/// A single value of these keys is a list of one.
const LISTS: [&str; 4] = ["dns", "dns_search", "env_file", "tmpfs"];

pub(crate) fn documents(documents: Vec<Node>) -> Node {
    let merged = documents
        .into_iter()
        .reduce(|earlier, later| merge("", earlier, later));
    let mut merged = merged.unwrap_or(Node::new(1, Value::Null));
    remove_reset(&mut merged);
    merged
}

/// Merges the values that two documents have for `key`. In general, maps are merged by key, lists
/// are appended, and a later scalar replaces an earlier one.
fn merge(key: &str, earlier: Node, later: Node) -> Node {
    if later.merge != Merge::Extend || earlier.merge == Merge::Reset {
        return later;
    }
    let line = earlier.line;
    let has_names = PAIRS.contains(&key) || ["depends_on", "networks"].contains(&key);
    let value = match (&earlier.value, &later.value) {
        (Value::Map(_) | Value::List(_), Value::Null) if !COMMANDS.contains(&key) => {
            return earlier;
        }
        (Value::Null, _) => return later,
        (Value::Map(_), Value::Map(_) | Value::List(_)) | (Value::List(_), Value::Map(_)) => {
            maps(earlier, later)
        }
        (Value::List(_), Value::List(_)) if has_names => maps(earlier, later),
        (Value::List(_), Value::List(_)) if !COMMANDS.contains(&key) => lists(key, earlier, later),
        (Value::Map(_), _) | (_, Value::Map(_)) if key == "build" => {
            maps(long_build(earlier), long_build(later))
        }
        _ if LISTS.contains(&key) => lists(key, earlier, later),
        _ => return later,
    };
    Node::new(line, value)
}

fn maps(earlier: Node, later: Node) -> Value {
    let mut entries = BTreeMap::from_iter(earlier.into_entries());
    for (key, value) in later.into_entries() {
        let merged = merge(&key, entries.remove(&key).unwrap_or_default(), value);
        entries.insert(key, merged);
    }
    Value::Map(Vec::from_iter(entries))
}

/// Appends two lists. A later volume, device, secret or config replaces an earlier one with the
/// same target in the container.
fn lists(key: &str, earlier: Node, later: Node) -> Value {
    let target = |item: &Node| match key {
        "volumes" | "devices" => Some(Mount::of(item).target),
        "secrets" | "configs" => Some(
            item.get("target")
                .or(item.get("source"))
                .unwrap_or(item)
                .text()
                .to_owned(),
        ),
        _ => None,
    };
    let (mut items, later) = (earlier.into_items(), later.into_items());
    let replaced = std::collections::BTreeSet::from_iter(later.iter().filter_map(target));
    items.retain(|item| target(item).is_none_or(|path| !replaced.contains(&path)));
    items.extend(later);
    Value::List(items)
}

/// Turns `build: DIR` into `build: {context: DIR}`.
fn long_build(build: Node) -> Node {
    if build.is_map() {
        return build;
    }
    Node::new(build.line, Value::Map(vec![("context".to_owned(), build)]))
}

fn remove_reset(node: &mut Node) {
    if let Value::Map(entries) = &mut node.value {
        entries.retain(|(_, child)| child.merge != Merge::Reset);
    }
    node.children_mut().into_iter().for_each(remove_reset);
}
