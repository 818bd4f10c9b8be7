//! What Compose's parser accepts beyond YAML 1.2.
//!
//! Our parser follows the standard. Where it stops at such a place, the text is rewritten to the
//! standard's form, with the same values on the same lines, and is parsed again.

use saphyr_parser::ScanError;

/// Added to a line that is not indented enough. Between brackets or quotes, it changes no value.
const INDENT: &str = "                ";

const BLANKS: [char; 2] = [' ', '\t'];

/// Returns the text without the cause of an error; none if Compose refuses it too.
pub(super) fn rewrite(text: &str, error: &ScanError) -> Option<String> {
    let earlier = text
        .split_inclusive('\n')
        .take(error.marker().line().checked_sub(1)?);
    let (above, line) = text.split_at(earlier.map(str::len).sum());
    let column = line
        .char_indices()
        .nth(error.marker().col())
        .map_or(line.len(), |(offset, _)| offset);
    let (before, rest) = text.split_at(above.len() + column);
    let is = |cause: &str| error.info().contains(cause);
    let rewritten = if is("indentation in quoted scalar") {
        let (quoted, rest) = split_quoted(rest)?;
        [before, &quoted.replace('\n', &format!("\n{INDENT}")), rest].concat()
    } else if is("unknown escape character") {
        let (quoted, rest) = split_quoted(rest)?;
        let parts = Vec::from_iter(quoted.split(r"\\").map(|it| it.replace(r"\'", "'")));
        [before, &parts.join(r"\\"), rest].concat()
    } else if error.info() == "invalid indentation"
        || is("indentation in flow construct")
        || is("tab cannot be used as indentation")
        || (is("tabs disallowed") && has_open_bracket(above))
    {
        [above, INDENT, line].concat()
    } else if is("':' must be followed by") || is("comments must be separated") {
        [before.trim_end_matches(BLANKS), " ", rest].concat()
    } else if is("cannot start with '-'") {
        [before, "'-'", rest.strip_prefix('-')?].concat()
    } else if is("simple key expect") {
        indent_block_header(before)? + rest
    } else {
        return None;
    };
    (rewritten != text).then_some(rewritten)
}

/// Splits a text before the quote that closes its first character.
fn split_quoted(text: &str) -> Option<(&str, &str)> {
    let mut chars = text.char_indices().peekable();
    let (_, quote) = chars.next()?;
    loop {
        match (chars.next()?, quote) {
            ((_, '\\'), '"') => drop(chars.next()),
            ((_, '\''), '\'') if chars.next_if(|(_, next)| *next == '\'').is_some() => {}
            ((end, char), _) if char == quote => return Some(text.split_at(end)),
            _ => {}
        }
    }
}

fn has_open_bracket(text: &str) -> bool {
    text.matches(['[', '{']).count() > text.matches([']', '}']).count()
}

/// Indents the last `|` or `>` that stands directly below its key.
fn indent_block_header(text: &str) -> Option<String> {
    let mut lines = Vec::from_iter(text.split_inclusive('\n'));
    let indent = |line: &str| line.len() - line.trim_start().len();
    let is_header = |line: &str| ["|", ">"].contains(&line.trim().trim_end_matches(['-', '+']));
    let key = lines
        .windows(2)
        .rposition(|pair| is_header(pair[1]) && indent(pair[0]) == indent(pair[1]))?;
    lines.insert(key + 1, " ");
    Some(lines.concat())
}
