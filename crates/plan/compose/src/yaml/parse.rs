//! Builds the documents of a file, with limits on their size and depth.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle, Span, Tag};

use super::{Merge, Node, Value, dialect};
use crate::Problem;

const MAX_DEPTH: usize = 32;
const MAX_DOCUMENTS: usize = 100;
/// The parser's anchor ID for a node without an `&anchor`.
const NO_ANCHOR: usize = 0;

/// The greatest size of the documents with their aliases expanded, and of all text that is parsed.
const MAX_SIZE: usize = 16 << 20;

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
    merge: Merge,
    items: Vec<Measured>,
}

/// Reads all documents. Docker accepts some YAML that the parser refuses, so after each error
/// `dialect` may rewrite the text, which is then parsed again.
pub(crate) fn parse(text: &str) -> Result<Vec<Node>, Problem> {
    let (mut text, mut parsed) = (text.trim_start_matches('\u{feff}').to_owned(), 0);
    loop {
        let error = match Parser::new_from_str(&text).collect() {
            Ok(events) => return documents(events),
            Err(error) => error,
        };
        parsed += text.len();
        let rewritten = dialect::rewrite(&text, &error).filter(|_| parsed < MAX_SIZE);
        text = rewritten.ok_or_else(|| Problem {
            line: error.marker().line(),
            message: format!("malformed YAML: {}", error.info()),
        })?;
    }
}

fn documents(events: Vec<(Event<'_>, Span)>) -> Result<Vec<Node>, Problem> {
    let (mut open, mut anchors) = (Vec::<Open>::new(), BTreeMap::<usize, Measured>::new());
    let (mut documents, mut total) = (Vec::new(), 0);
    for (event, span) in events {
        let line = span.start.line();
        let problem = |message: &str| Node::new(line, Value::Null).problem(message);
        let (complete, anchor) = match event {
            Event::Scalar(text, style, anchor, tag) => {
                (scalar(line, &text, style, tag.as_deref()), anchor)
            }
            Event::Alias(anchor) => {
                let found = anchors.get(&anchor).cloned();
                (
                    found.ok_or_else(|| problem("an alias refers to its own anchor"))?,
                    NO_ANCHOR,
                )
            }
            Event::SequenceStart(anchor, tag) | Event::MappingStart(anchor, tag) => {
                let items = Vec::new();
                open.push(Open {
                    line,
                    anchor,
                    merge: merge(tag.as_deref()),
                    items,
                });
                continue;
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let Some(ended) = open.pop() else { continue };
                // the items are counted again below, as a part of the closed node
                total -= ended.items.iter().map(|item| item.size).sum::<usize>();
                let anchor = ended.anchor;
                (ended.close(event == Event::MappingEnd)?, anchor)
            }
            _ => continue,
        };
        // a node with an anchor is stored twice: in its parent, and in `anchors`
        total += complete.size * if anchor == NO_ANCHOR { 1 } else { 2 };
        if total > MAX_SIZE || open.len() + complete.depth > MAX_DEPTH {
            return Err(problem(
                "the file is nested too deeply, or its aliases make it too large",
            ));
        }
        if anchor != NO_ANCHOR {
            anchors.insert(anchor, complete.clone());
        }
        match open.last_mut() {
            Some(parent) => parent.items.push(complete),
            None if documents.len() < MAX_DOCUMENTS => documents.push(complete.node),
            None => return Err(problem("the file has too many documents; join some")),
        }
    }
    Ok(documents)
}

fn merge(tag: Option<&Tag>) -> Merge {
    match tag.map(|tag| tag.suffix.as_str()) {
        Some("reset") => Merge::Reset,
        Some("override") => Merge::Override,
        _ => Merge::Extend,
    }
}

fn scalar(line: usize, text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Measured {
    let is_plain = style == ScalarStyle::Plain && tag.is_none_or(|tag| tag.suffix != "str");
    let value = match text {
        "" | "~" | "null" | "Null" | "NULL" if is_plain => Value::Null,
        _ => Value::Text(text.to_owned()),
    };
    Measured {
        node: Node {
            is_plain,
            merge: merge(tag),
            ..Node::new(line, value)
        },
        size: size_of::<Node>() + text.len(),
        depth: 0,
    }
}

impl Open {
    fn close(self, is_map: bool) -> Result<Measured, Problem> {
        let size = size_of::<Node>() + self.items.iter().map(|item| item.size).sum::<usize>();
        let depth = 1 + self.items.iter().map(|item| item.depth).max().unwrap_or(0);
        let items = self.items.into_iter().map(|item| item.node);
        let value = if is_map {
            Value::Map(entries(items)?)
        } else {
            Value::List(items.collect())
        };
        let node = Node {
            merge: self.merge,
            ..Node::new(self.line, value)
        };
        Ok(Measured { node, size, depth })
    }
}

/// Pairs alternating keys and values, and resolves `<<`. A map's own keys override those of `<<`,
/// and earlier maps of `<<` override later ones.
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
