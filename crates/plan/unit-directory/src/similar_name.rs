//! Typing errors in the names of credentials and variables.

/// Names of at least this length may differ in two places.
const LONG_NAME: usize = 12;

/// Shorter names resemble too many others.
const MIN_LENGTH: usize = 4;

/// Returns the known name that `name` is probably a mistyped form of. Names that differ only in
/// digits, such as `KEY1` and `KEY2`, are distinct on purpose.
pub fn similar_name<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let letters = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
    let max_distance = match name.len() {
        ..MIN_LENGTH => 0,
        MIN_LENGTH..LONG_NAME => 1,
        LONG_NAME.. => 2,
    };
    let (plain, lower) = (letters(name), name.to_lowercase());
    let others = known.into_iter().filter(|other| {
        other.len().abs_diff(name.len()) <= max_distance && letters(other) != plain
    });
    let rated = others.map(|other| (strsim::osa_distance(&lower, &other.to_lowercase()), other));
    let (distance, closest) = rated.min()?;
    (distance <= max_distance).then_some(closest)
}
