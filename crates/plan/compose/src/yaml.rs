//! A YAML document whose values know their lines. Aliases and `<<` are resolved.

mod dialect;
mod parse;

pub(crate) use parse::parse;

use crate::Problem;

/// A value. Numbers and booleans stay the text that they were written as.
#[derive(Debug, Clone, Default)]
pub(crate) struct Node {
    /// The line of its key, or else its own.
    pub(crate) line: usize,
    pub(crate) value: Value,
    /// Whether a variable with a secret was put into the text.
    pub(crate) has_secret: bool,
    /// Whether the text has neither quotes nor a tag, so that Compose may read a number or a boolean.
    pub(crate) is_plain: bool,
    pub(crate) merge: Merge,
}

/// What a value does to that of an earlier document.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) enum Merge {
    #[default]
    Extend,
    /// `!override`
    Override,
    /// `!reset`
    Reset,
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
    pub(crate) fn new(line: usize, value: Value) -> Node {
        Node {
            line,
            value,
            ..Node::default()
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
        ["true", "yes", "y", "on"].contains(&self.text().to_lowercase().as_str())
    }

    pub(crate) fn is_map(&self) -> bool {
        matches!(self.value, Value::Map(_))
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Node> {
        let Value::Map(entries) = &self.value else {
            return None;
        };
        entries
            .iter()
            .find(|(name, _)| name == key)
            .map(|(_, child)| child)
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Node> {
        let Value::Map(entries) = &mut self.value else {
            return None;
        };
        entries
            .iter_mut()
            .find(|(name, _)| name == key)
            .map(|(_, child)| child)
    }

    pub(crate) fn keys(&self) -> Vec<&str> {
        match &self.value {
            Value::Map(entries) => Vec::from_iter(entries.iter().map(|(key, _)| key.as_str())),
            _ => Vec::new(),
        }
    }

    /// The entries of the map at a key.
    pub(crate) fn entries_mut(&mut self, key: &str) -> &mut [(String, Node)] {
        match self.get_mut(key).map(|it| &mut it.value) {
            Some(Value::Map(entries)) => entries,
            _ => &mut [],
        }
    }

    /// Removes a key of a map.
    pub(crate) fn take(&mut self, key: &str) -> Option<Node> {
        let Value::Map(entries) = &mut self.value else {
            return None;
        };
        let index = entries.iter().position(|(name, _)| name == key)?;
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
            (
                key.to_owned(),
                Node {
                    value,
                    is_plain: false,
                    ..item
                },
            )
        });
        entries.collect()
    }

    /// The items of a list, or the values of a map.
    pub(crate) fn children(&self) -> Vec<&Node> {
        match &self.value {
            Value::List(items) => Vec::from_iter(items),
            Value::Map(entries) => Vec::from_iter(entries.iter().map(|(_, child)| child)),
            Value::Null | Value::Text(_) => Vec::new(),
        }
    }

    pub(crate) fn children_mut(&mut self) -> Vec<&mut Node> {
        match &mut self.value {
            Value::List(items) => Vec::from_iter(items),
            Value::Map(entries) => Vec::from_iter(entries.iter_mut().map(|(_, child)| child)),
            Value::Null | Value::Text(_) => Vec::new(),
        }
    }

    /// The value and all that it contains.
    pub(crate) fn descendants(&self) -> Vec<&Node> {
        let below = self.children().into_iter().flat_map(Node::descendants);
        std::iter::once(self).chain(below).collect()
    }
}
