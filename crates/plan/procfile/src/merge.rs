//! Carries a user's edits over to the new text of a generated file.
//!
//! Only the digest of the text that was generated before is known. Each line in which the edited and
//! the new text differ was either in that text or not, so the possibilities can be tried.

use model::content::Digest;
use similar::{DiffTag, TextDiff};

/// With more differing lines, the search would take too long.
const MAX_DIFFERENCES: usize = 18;

/// How the lines that replace each other are ordered: in pairs, the edited ones first, or the new ones.
/// Each is the weight of a line's index, and that of its side.
const ORDERS: [(isize, isize); 3] = [(2, 1), (0, 1), (0, -1)];

/// Returns `new` with the changes that have led from the text with the digest `written` to `edited`.
/// `None` if both have changed the same line, or too many lines.
pub fn merge(written: Digest, edited: &str, new: &str) -> Option<String> {
    let edited = edited.replace('\r', "").trim_end().to_owned() + "\n";
    ORDERS.into_iter().find_map(|order| {
        let lines = compare(&edited, new, order);
        let count = lines.iter().filter(|(_, differs)| *differs).count();
        // the bits of `choice` select among the differing lines
        let text = |choice: usize| {
            let mut bits = (0..count).map(|bit| choice >> bit & 1 == 1);
            let chosen = lines
                .iter()
                .filter(|(_, differs)| !differs || bits.next() == Some(true));
            String::from_iter(chosen.map(|(line, _)| *line))
        };
        let mut choices = 0..1 << Some(count).filter(|it| *it <= MAX_DIFFERENCES)?;
        // a differing line that the written text had was removed by one side, and any other was added
        Some(text(!choices.find(|choice| {
            Digest::of(text(*choice).as_bytes()) == written
        })?))
    })
}

/// The lines of both texts, each with whether only one text has it.
fn compare<'a>(edited: &'a str, new: &'a str, order: (isize, isize)) -> Vec<(&'a str, bool)> {
    let [old_lines, new_lines] =
        [edited, new].map(|text| Vec::from_iter(text.split_inclusive('\n')));
    let mut lines = Vec::new();
    for operation in TextDiff::from_slices(&old_lines, &new_lines).ops() {
        let sides = [
            &old_lines[operation.old_range()],
            &new_lines[operation.new_range()],
        ];
        if operation.tag() == DiffTag::Equal {
            lines.extend(sides[0].iter().map(|line| (*line, false)));
            continue;
        }
        let ranked = (0..).zip(sides).flat_map(|(side, lines)| {
            (0..)
                .zip(lines)
                .map(move |(index, line): (isize, _)| (index * order.0 + side * order.1, *line))
        });
        let mut ranked: Vec<(isize, &str)> = ranked.collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        lines.extend(ranked.into_iter().map(|(_, line)| (line, true)));
    }
    lines
}

#[cfg(test)]
mod tests {
    use model::content::Digest;

    #[test]
    fn edits_survive_unless_both_change_a_line() {
        let lines = |text: &str| String::from_iter(text.split(' ').map(|it| format!("{it}\n")));
        for (edited, new, merged) in [
            ("a B c d", "x a b c D", Some("x a B c D")),
            ("a B c d", "A b c d", Some("A B c d")),
            ("A b c d", "a B c d", Some("A B c d")),
            ("a c d own", "a b c new d", Some("a c new d own")),
            ("a b own c d", "a b new c d", Some("a b own new c d")),
            ("a b\r c\r D\r", "b c d", Some("b c D")),
            ("a own c d", "a new c d", None),
        ] {
            let written = Digest::of(lines("a b c d").as_bytes());
            let found = super::merge(written, &lines(edited), &lines(new));
            assert_eq!(found, merged.map(lines), "{edited} with {new}");
        }
    }
}
