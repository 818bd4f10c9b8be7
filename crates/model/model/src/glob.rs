//! Patterns of unit names.
//!
//! `*` matches any text without `/`, `?` any character except `/`, and `[a-z]` and `[^a-z]` match a
//! class of characters. There are no braces, and `[!a]` matches `!` or `a`.
//!
//! A backslash before a letter or a digit is a part of the name: systemd escapes characters in names
//! like that, as in `srv-a\x2db.mount`. Before any other character and in a class, it escapes that
//! character, as in Go's `path.Match`, which fleet 1.0 uses. So `\\x2d` also matches `\x2d`.

use std::iter::Peekable;
use std::str::Chars;

/// Whether a pattern matches the whole name. A malformed pattern matches nothing.
pub fn matches(pattern: &str, name: &str) -> bool {
    Pattern::parse(pattern).is_ok_and(|pattern| pattern.matches(name))
}

/// A parsed pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern {
    /// The literal text at the beginning of the pattern.
    prefix: String,
    /// The pattern after the prefix; empty if the pattern is a plain name.
    tokens: Vec<Token>,
    /// The minimum number of characters that `tokens` match.
    min_length: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Token {
    Star,
    Any,
    Literal(char),
    Class {
        negated: bool,
        ranges: Vec<(char, char)>,
    },
}

/// The pattern is malformed: a class is empty or not closed, or nothing follows a `\`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("syntax error in pattern")]
pub struct InvalidPattern;

impl Pattern {
    /// Parses a pattern.
    ///
    /// # Errors
    /// The pattern is malformed.
    pub fn parse(pattern: &str) -> Result<Self, InvalidPattern> {
        let mut tokens = Vec::new();
        let mut rest = pattern.chars().peekable();
        while let Some(c) = rest.next() {
            tokens.push(parse_token(c, &mut rest)?);
        }
        Ok(Self::from_tokens(tokens))
    }

    fn from_tokens(mut tokens: Vec<Token>) -> Self {
        let literals = tokens.iter().map_while(|token| match token {
            Token::Literal(c) => Some(*c),
            _ => None,
        });
        let prefix: String = literals.collect();
        tokens.drain(..prefix.chars().count());
        let single_characters = tokens.iter().filter(|token| **token != Token::Star);
        Pattern {
            min_length: single_characters.count(),
            prefix,
            tokens,
        }
    }

    /// Whether the pattern matches the whole name.
    pub fn matches(&self, name: &str) -> bool {
        name.strip_prefix(self.prefix.as_str())
            .is_some_and(|rest| self.min_length <= rest.len() && match_tokens(&self.tokens, rest))
    }

    /// The literal text with which every matching name begins.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Whether the pattern is a plain name, which is then its prefix.
    pub fn is_literal(&self) -> bool {
        self.tokens.is_empty()
    }
}

fn parse_token(c: char, rest: &mut Peekable<Chars<'_>>) -> Result<Token, InvalidPattern> {
    match c {
        '*' => Ok(Token::Star),
        '?' => Ok(Token::Any),
        '[' => parse_class(rest),
        '\\' if rest.peek().is_some_and(char::is_ascii_alphanumeric) => Ok(Token::Literal(c)),
        '\\' => rest.next().map(Token::Literal).ok_or(InvalidPattern),
        c => Ok(Token::Literal(c)),
    }
}

/// Parses a class after its `[`. It must have at least one range.
fn parse_class(rest: &mut Peekable<Chars<'_>>) -> Result<Token, InvalidPattern> {
    let negated = rest.next_if_eq(&'^').is_some();
    let mut ranges = Vec::new();
    while ranges.is_empty() || rest.next_if_eq(&']').is_none() {
        let low = parse_class_member(rest)?;
        let high = match rest.next_if_eq(&'-') {
            Some(_) => parse_class_member(rest)?,
            None => low,
        };
        ranges.push((low, high));
    }
    Ok(Token::Class { negated, ranges })
}

fn parse_class_member(rest: &mut Peekable<Chars<'_>>) -> Result<char, InvalidPattern> {
    match rest.next().ok_or(InvalidPattern)? {
        '-' | ']' => Err(InvalidPattern),
        '\\' => rest.next().ok_or(InvalidPattern),
        c => Ok(c),
    }
}

/// Matches tokens against a name without recursion.
///
/// After a mismatch, the last star takes one more character, and matching resumes after it. Earlier
/// stars need not be tried again: the tokens after them have matched as early as possible.
fn match_tokens(tokens: &[Token], name: &str) -> bool {
    let (mut tokens, mut name) = (tokens, name);
    let mut retry: Option<(&[Token], &str)> = None;
    loop {
        if let Some((Token::Star, after)) = tokens.split_first() {
            retry = Some((after, name));
            tokens = after;
        } else if let Some(next) = match_one(tokens, name) {
            (tokens, name) = next;
        } else if tokens.is_empty() && name.is_empty() {
            return true;
        } else {
            let Some((after, from)) = retry.and_then(extend_star) else {
                return false;
            };
            retry = Some((after, from));
            (tokens, name) = (after, from);
        }
    }
}

/// Lets a star take one more character of the name. `after` are the tokens after the star, and
/// `from` is the text that it has not taken yet. Returns `None` at a `/` or the end of the name.
fn extend_star<'a>((after, from): (&'a [Token], &'a str)) -> Option<(&'a [Token], &'a str)> {
    let mut chars = from.chars();
    chars.next().filter(|&c| c != '/')?;
    Some((after, chars.as_str()))
}

fn match_one<'a>(tokens: &'a [Token], name: &'a str) -> Option<(&'a [Token], &'a str)> {
    let (token, tokens) = tokens.split_first()?;
    let mut chars = name.chars();
    let c = chars.next()?;
    token.matches(c).then_some((tokens, chars.as_str()))
}

impl Token {
    fn matches(&self, c: char) -> bool {
        match self {
            Token::Star => false,
            Token::Any => c != '/',
            Token::Literal(literal) => c == *literal,
            Token::Class { negated, ranges } => {
                let is_in_class = ranges.iter().any(|&(low, high)| low <= c && c <= high);
                is_in_class != *negated
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn matches_agree_with_a_recursive_implementation(pattern in "[ab/?*]{0,8}", name in "[ab/]{0,8}") {
            prop_assert_eq!(matches(&pattern, &name), matches_recursively(&pattern, &name));
        }

        #[test]
        fn arbitrary_text_does_not_panic(pattern: String, name: String) {
            matches(&pattern, &name);
        }
    }

    /// A simple implementation without classes and escapes.
    fn matches_recursively(pattern: &str, name: &str) -> bool {
        let Some(c) = pattern.chars().next() else {
            return name.is_empty();
        };
        let rest = &pattern[1..];
        match name.chars().next() {
            n if c == '*' => {
                matches_recursively(rest, name)
                    || n.is_some_and(|n| n != '/' && matches_recursively(pattern, &name[1..]))
            }
            Some(n) => (c == n || c == '?' && n != '/') && matches_recursively(rest, &name[1..]),
            None => false,
        }
    }

    #[test]
    fn patterns_match_whole_names() {
        for (pattern, name) in [
            ("web@1.service", "web@1.service"),
            ("web@*.service", "web@1.service"),
            ("web@*.service", "web@.service"),
            ("*", ""),
            ("*a*b*c", "xaybzbc"),
            ("a?c", "aéc"),
            ("[a-c]x", "bx"),
            ("[^a-c]x", "dx"),
            ("[!a]", "!"),
            ("[^^]", "a"),
            (r"[\]-\^]", "]"),
            (r"a\*", "a*"),
            ("a]", "a]"),
            (r"srv-a\x2db.mount", r"srv-a\x2db.mount"),
            (r"srv-a\\x2db.mount", r"srv-a\x2db.mount"),
            (r"srv-a\x2d*.mount", r"srv-a\x2db.mount"),
            (r"[\a]", "a"),
        ] {
            assert!(matches(pattern, name), "{pattern} {name}");
        }
    }

    #[test]
    fn other_names_do_not_match() {
        for (pattern, name) in [
            ("", "a"),
            ("web@1", "web@1.service"),
            ("web@*.service", "web@1.socket"),
            ("*a", "ab"),
            ("a*", "a/b"),
            ("a?b", "a/b"),
            ("[!a]", "b"),
            ("[c-a]", "b"),
            ("{a,b}", "a"),
            (r"a\x2db", "ax2db"),
            (r"a\x2d*", "a-b"),
        ] {
            assert!(!matches(pattern, name), "{pattern} {name}");
        }
    }

    #[test]
    fn malformed_patterns_are_errors_and_match_nothing() {
        for pattern in [
            "[", "[a", "[]a]", "[^]", "[a-]", "[-a]", "[a-", r"a\", r"[\", "x[a",
        ] {
            assert_eq!(Pattern::parse(pattern), Err(InvalidPattern), "{pattern}");
            assert!(!matches(pattern, pattern));
        }
    }

    #[test]
    fn prefix_is_the_literal_beginning() {
        let prefix = |pattern| Pattern::parse(pattern).map(|p| p.prefix().to_owned());
        assert_eq!(prefix("web@*.service"), Ok("web@".to_owned()));
        assert_eq!(prefix(r"a\*b"), Ok("a*b".to_owned()));
        assert_eq!(prefix(r"a\x2d*"), Ok(r"a\x2d".to_owned()));
    }
}
