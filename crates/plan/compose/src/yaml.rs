//! A YAML document whose values know their lines. Aliases and `<<` are resolved.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle};

use crate::Problem;

const MAX_DEPTH: usize = 32;

/// The greatest size of a document with its aliases expanded.
const MAX_SIZE: usize = 16 << 20;

/// A value. Numbers and booleans stay the text that they were written as.
#[derive(Debug, Clone, Default)]
pub(crate) struct Node {
    /// The line of its key, or else its own.
    pub(crate) line: usize,
    pub(crate) value: Value,
    /// Whether a variable with a secret was put into the text.
    pub(crate) has_secret: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) enum Value {
    #[default]
    Null,
    Text(String),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

impl Node {
    fn new(line: usize, value: Value) -> Node {
        Node {
            line,
            value,
            has_secret: false,
        }
    }

    pub(crate) fn problem(&self, message: impl Into<String>) -> Problem {
        Problem {
            line: self.line,
            message: message.into(),
        }
    }

    /// The text of a scalar; empty for all else.
    pub(crate) fn text(&self) -> &str {
        match &self.value {
            Value::Text(text) => text,
            _ => "",
        }
    }

    pub(crate) fn is_true(&self) -> bool {
        ["true", "yes", "on"].contains(&self.text().to_lowercase().as_str())
    }

    pub(crate) fn is_map(&self) -> bool {
        matches!(self.value, Value::Map(_))
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Node> {
        let Value::Map(entries) = &self.value else {
            return None;
        };
        entries.iter().find(|it| it.0 == key).map(|it| &it.1)
    }

    /// Removes a key of a map.
    pub(crate) fn take(&mut self, key: &str) -> Option<Node> {
        let Value::Map(entries) = &mut self.value else {
            return None;
        };
        let index = entries.iter().position(|it| it.0 == key)?;
        Some(entries.remove(index).1)
    }

    /// Removes a key that has a scalar. One with another value stays, and is reported in the end.
    pub(crate) fn take_text(&mut self, key: &str) -> Option<String> {
        let is_scalar = matches!(self.get(key)?.value, Value::Text(_) | Value::Null);
        let text = is_scalar.then(|| self.take(key))??.text().to_owned();
        (!text.is_empty()).then_some(text)
    }

    pub(crate) fn take_flag(&mut self, key: &str) -> bool {
        self.take(key).is_some_and(|it| it.is_true())
    }

    /// Removes a key, and returns the items of its list, or its single value.
    pub(crate) fn take_items(&mut self, key: &str) -> Vec<Node> {
        self.take(key).map(Node::into_items).unwrap_or_default()
    }

    /// Removes a key, and returns its [entries](Self::into_entries).
    pub(crate) fn take_entries(&mut self, key: &str) -> Vec<(String, Node)> {
        self.take(key).map(Node::into_entries).unwrap_or_default()
    }

    /// Removes the keys `x-...`, which Compose ignores.
    pub(crate) fn take_extensions(&mut self) {
        if let Value::Map(entries) = &mut self.value {
            entries.retain(|(key, _)| !key.starts_with("x-"));
        }
    }

    pub(crate) fn into_items(self) -> Vec<Node> {
        match self.value {
            Value::Null => Vec::new(),
            Value::List(items) => items,
            _ => vec![self],
        }
    }

    /// The entries of a map, or of a list of `KEY=VALUE` and `KEY`.
    pub(crate) fn into_entries(self) -> Vec<(String, Node)> {
        if let Value::Map(entries) = self.value {
            return entries;
        }
        let entries = self.into_items().into_iter().map(|item| {
            let (key, value) = match item.text().split_once('=') {
                Some((key, value)) => (key, Value::Text(value.to_owned())),
                None => (item.text(), Value::Null),
            };
            (key.to_owned(), Node { value, ..item })
        });
        entries.collect()
    }

    /// The value and all that it contains.
    pub(crate) fn descendants(&self) -> Vec<&Node> {
        let children = match &self.value {
            Value::List(items) => Vec::from_iter(items),
            Value::Map(entries) => Vec::from_iter(entries.iter().map(|it| &it.1)),
            Value::Null | Value::Text(_) => Vec::new(),
        };
        let below = children.into_iter().flat_map(Node::descendants);
        std::iter::once(self).chain(below).collect()
    }
}

/// A node with the memory that it takes, roughly, and with its depth.
#[derive(Clone)]
struct Measured {
    node: Node,
    size: usize,
    depth: usize,
}

/// A list or a map whose end has not been read. A map has its keys and values in turns.
struct Open {
    line: usize,
    anchor: usize,
    items: Vec<Measured>,
}

/// Reads the first document.
pub(crate) fn parse(text: &str) -> Result<Node, Problem> {
    let (mut open, mut anchors) = (Vec::<Open>::new(), BTreeMap::<usize, Measured>::new());
    let mut total = 0;
    for event in Parser::new_from_str(text.trim_start_matches('\u{feff}')) {
        let (event, span) = event.map_err(|error| Problem {
            line: error.marker().line(),
            message: format!("malformed YAML: {}", error.info()),
        })?;
        let line = span.start.line();
        let problem = |message: &str| Node::new(line, Value::Null).problem(message);
        let (complete, anchor) = match event {
            Event::Scalar(text, style, anchor, _) => (scalar(line, &text, style), anchor),
            Event::Alias(anchor) => {
                let found = anchors.get(&anchor).cloned();
                (
                    found.ok_or_else(|| problem("an alias refers to its own anchor"))?,
                    0,
                )
            }
            Event::SequenceStart(anchor, _) | Event::MappingStart(anchor, _) => {
                let items = Vec::new();
                open.push(Open {
                    line,
                    anchor,
                    items,
                });
                continue;
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let Some(ended) = open.pop() else { continue };
                total -= ended.items.iter().map(|it| it.size).sum::<usize>();
                let anchor = ended.anchor;
                (ended.close(event == Event::MappingEnd)?, anchor)
            }
            _ => continue,
        };
        total += complete.size * if anchor == 0 { 1 } else { 2 };
        if total > MAX_SIZE || open.len() + complete.depth > MAX_DEPTH {
            return Err(problem(
                "the file is nested too deeply, or its aliases make it too large",
            ));
        }
        if anchor != 0 {
            anchors.insert(anchor, complete.clone());
        }
        match open.last_mut() {
            Some(parent) => parent.items.push(complete),
            None => return Ok(complete.node),
        }
    }
    Ok(Node::new(1, Value::Null))
}

fn scalar(line: usize, text: &str, style: ScalarStyle) -> Measured {
    let value = match (text, style) {
        ("" | "~" | "null", ScalarStyle::Plain) => Value::Null,
        _ => Value::Text(text.to_owned()),
    };
    Measured {
        node: Node::new(line, value),
        size: size_of::<Node>() + text.len(),
        depth: 0,
    }
}

impl Open {
    fn close(self, is_map: bool) -> Result<Measured, Problem> {
        let size = size_of::<Node>() + self.items.iter().map(|it| it.size).sum::<usize>();
        let depth = 1 + self.items.iter().map(|it| it.depth).max().unwrap_or(0);
        let items = self.items.into_iter().map(|it| it.node);
        let value = if is_map {
            Value::Map(entries(items)?)
        } else {
            Value::List(items.collect())
        };
        let node = Node::new(self.line, value);
        Ok(Measured { node, size, depth })
    }
}

/// A map's own keys override those of `<<`, and earlier maps of `<<` override later ones.
fn entries(mut items: impl Iterator<Item = Node>) -> Result<Vec<(String, Node)>, Problem> {
    let (mut entries, mut merged) = (Vec::new(), Vec::new());
    let mut keys = std::collections::BTreeSet::new();
    while let (Some(key), Some(value)) = (items.next(), items.next()) {
        let (name, line) = (key.text().to_owned(), key.line);
        if name == "<<" {
            merged.extend(value.into_items().into_iter().flat_map(Node::into_entries));
        } else if keys.insert(name.clone()) {
            entries.push((name, Node { line, ..value }));
        } else {
            return Err(key.problem(format!("{name:?} is defined twice; remove one")));
        }
    }
    merged.retain(|(name, _)| keys.insert(name.clone()));
    merged.append(&mut entries);
    Ok(merged)
}
