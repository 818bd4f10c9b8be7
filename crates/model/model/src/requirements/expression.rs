//! Expressions over the metadata of a machine: `zone in (a, b)`, `cores>=4`, `!spot`.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;

use regex::{Regex, RegexBuilder};

/// The maximum size of a compiled regular expression, in bytes. `\w{200}` alone would take
/// millions, since `\w` matches every letter of Unicode.
const MAX_REGEX_SIZE: usize = 512 * 1024;

/// The maximum memory for matching a regular expression, in bytes. Less memory makes it slower.
const MAX_REGEX_CACHE_SIZE: usize = 64 * 1024;

/// All operators. One that begins like another comes before it.
const OPERATORS: [&str; 9] = ["==", "!=", "=~", "!~", "<=", ">=", "=", "<", ">"];

/// An expression over the metadata of a machine. Expressions with the same text are equal.
#[derive(Debug, Clone)]
pub struct Expression {
    text: String,
    key: String,
    condition: Condition,
}

/// What the value of the key must be.
#[derive(Debug, Clone)]
enum Condition {
    In(Vec<String>),
    NotIn(Vec<String>),
    Less(f64),
    LessOrEqual(f64),
    Greater(f64),
    GreaterOrEqual(f64),
    Exists,
    DoesNotExist,
    Matches(Regex),
    DoesNotMatch(Regex),
}

/// A syntax error in an expression.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExpressionError {
    /// The key is missing or has invalid characters.
    #[error("expected a metadata key, such as `zone` in `zone=a`")]
    Key,
    /// Nothing follows an operator.
    #[error("missing value after `{0}`")]
    Value(&'static str),
    /// An operator that compares numbers has another operand.
    #[error("`{0}` is not a number")]
    Number(String),
    /// The list after `in` is malformed.
    #[error("expected a list such as `(a, b)` after `in`")]
    List,
    /// The regular expression is malformed.
    #[error("malformed regular expression `{0}`")]
    Regex(String),
    /// The compiled regular expression would take too much memory.
    #[error(
        "regular expression `{0}` is too large: use smaller repetitions, or `[0-9A-Za-z_]` instead of `\\w`"
    )]
    RegexTooLarge(String),
}

impl Expression {
    /// Parses an expression. White space around its parts is ignored.
    ///
    /// # Errors
    /// The expression is malformed.
    pub fn parse(text: &str) -> Result<Self, ExpressionError> {
        let text = text.trim();
        let (key, condition) = if let Some(list) = split_list(text) {
            (list.key, parse_list(&list)?)
        } else if let Some((key, operator, operand)) = split_operator(text) {
            (key, parse_comparison(operator, operand)?)
        } else if let Some(key) = text.strip_prefix('!') {
            (key.trim_start(), Condition::DoesNotExist)
        } else {
            (text, Condition::Exists)
        };
        let is_invalid = |c: char| c.is_whitespace() || "()!=<>~".contains(c);
        if key.is_empty() || key.contains(is_invalid) {
            return Err(ExpressionError::Key);
        }
        Ok(Expression {
            text: text.to_owned(),
            key: key.to_owned(),
            condition,
        })
    }

    /// Whether the expression has a regular expression.
    pub(super) fn has_regex(text: &str) -> bool {
        matches!(split_operator(text), Some((_, "=~" | "!~", _)))
    }

    /// Whether the expression holds for this metadata.
    ///
    /// For a machine without the key, only the negative conditions hold: `!=`, `not in`, `!~` and
    /// `!key`.
    pub fn matches(&self, metadata: &BTreeMap<String, String>) -> bool {
        let value = metadata.get(&self.key);
        let number = || value.and_then(|value| value.trim().parse::<f64>().ok());
        let is_in = |values: &[String]| value.is_some_and(|value| values.contains(value));
        let is_match = |regex: &Regex| value.is_some_and(|value| regex.is_match(value));
        match &self.condition {
            Condition::In(values) => is_in(values),
            Condition::NotIn(values) => !is_in(values),
            Condition::Less(limit) => number().is_some_and(|value| value < *limit),
            Condition::LessOrEqual(limit) => number().is_some_and(|value| value <= *limit),
            Condition::Greater(limit) => number().is_some_and(|value| value > *limit),
            Condition::GreaterOrEqual(limit) => number().is_some_and(|value| value >= *limit),
            Condition::Exists => value.is_some(),
            Condition::DoesNotExist => value.is_none(),
            Condition::Matches(regex) => is_match(regex),
            Condition::DoesNotMatch(regex) => !is_match(regex),
        }
    }
}

/// Splits the text at its first operator.
fn split_operator(text: &str) -> Option<(&str, &'static str, &str)> {
    let positions = OPERATORS
        .iter()
        .filter_map(|operator| Some((text.find(operator)?, *operator)));
    // Of several operators at the same position, `min_by_key` returns the first one of the list.
    let (position, operator) = positions.min_by_key(|&(position, _)| position)?;
    let (key, rest) = text.split_at(position);
    Some((key.trim(), operator, rest[operator.len()..].trim()))
}

fn parse_comparison(operator: &'static str, operand: &str) -> Result<Condition, ExpressionError> {
    if operand.is_empty() {
        return Err(ExpressionError::Value(operator));
    }
    let number = || {
        operand
            .parse::<f64>()
            .map_err(|_| ExpressionError::Number(operand.to_owned()))
    };
    Ok(match operator {
        "!=" => Condition::NotIn(vec![operand.to_owned()]),
        "=~" => Condition::Matches(parse_regex(operand)?),
        "!~" => Condition::DoesNotMatch(parse_regex(operand)?),
        "<=" => Condition::LessOrEqual(number()?),
        ">=" => Condition::GreaterOrEqual(number()?),
        "<" => Condition::Less(number()?),
        ">" => Condition::Greater(number()?),
        _ => Condition::In(vec![operand.to_owned()]),
    })
}

/// Compiles a regular expression that must match the whole value.
fn parse_regex(text: &str) -> Result<Regex, ExpressionError> {
    RegexBuilder::new(&format!("^(?:{text})$"))
        .size_limit(MAX_REGEX_SIZE)
        .dfa_size_limit(MAX_REGEX_CACHE_SIZE)
        .build()
        .map_err(|error| match error {
            regex::Error::CompiledTooBig(_) => ExpressionError::RegexTooLarge(text.to_owned()),
            _ => ExpressionError::Regex(text.to_owned()),
        })
}

/// The parts of `key in (a, b)` or `key not in (a, b)`.
struct ListExpression<'a> {
    key: &'a str,
    negated: bool,
    /// The list with its parentheses.
    list: &'a str,
}

/// Splits an expression with `in`; none if it has another operator.
fn split_list(text: &str) -> Option<ListExpression<'_>> {
    let (key, condition) = text.split_once(char::is_whitespace)?;
    let condition = condition.trim_start();
    let after_not = condition
        .strip_prefix("not")
        .filter(|rest| rest.starts_with(char::is_whitespace));
    let list = after_not
        .map_or(condition, str::trim_start)
        .strip_prefix("in")?;
    let is_word_end = list.starts_with(|c: char| c == '(' || c.is_whitespace());
    is_word_end.then_some(ListExpression {
        key,
        negated: after_not.is_some(),
        list: list.trim(),
    })
}

fn parse_list(expression: &ListExpression<'_>) -> Result<Condition, ExpressionError> {
    let items = expression
        .list
        .strip_prefix('(')
        .and_then(|list| list.strip_suffix(')'))
        .ok_or(ExpressionError::List)?;
    let values: Vec<String> = items
        .split(',')
        .map(|item| item.trim().to_owned())
        .collect();
    if values.iter().any(String::is_empty) {
        return Err(ExpressionError::List);
    }
    Ok(if expression.negated {
        Condition::NotIn(values)
    } else {
        Condition::In(values)
    })
}

impl fmt::Display for Expression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl PartialEq for Expression {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Expression {}

impl PartialOrd for Expression {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Expression {
    fn cmp(&self, other: &Self) -> Ordering {
        self.text.cmp(&other.text)
    }
}
