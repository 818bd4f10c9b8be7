//! Which drop-in directories apply to a unit. The order is that of systemd 252; see systemd.unit(5).

use crate::UnitName;

/// The names, without `.d`, of the directories that may hold drop-ins for a unit. The most specific
/// one comes first: of several files of the same name, only the first applies.
pub fn drop_in_targets(unit: &UnitName) -> Vec<String> {
    let suffix = unit.suffix();
    let mut targets = vec![unit.to_string()];
    targets.extend(unit.template().map(|template| template.to_string()));
    let prefixes = dashed_prefixes(unit.prefix());
    targets.extend(prefixes.iter().map(|prefix| format!("{prefix}.{suffix}")));
    if unit.instance().is_some() {
        targets.extend(prefixes.iter().map(|prefix| format!("{prefix}@.{suffix}")));
    }
    targets.push(suffix.to_owned());
    targets
}

/// The beginnings of a name that end in a dash, longest first: `a-b-` and `a-` of `a-b-c`.
fn dashed_prefixes(name: &str) -> Vec<&str> {
    let ends = name.rmatch_indices('-').map(|(dash, _)| dash + 1);
    ends.filter(|end| *end < name.len())
        .map(|end| &name[..end])
        .collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn targets(unit: &str) -> String {
        drop_in_targets(&UnitName::parse(unit).unwrap()).join(" ")
    }

    #[test]
    fn the_most_specific_directory_comes_first() {
        assert_eq!(targets("web.timer"), "web.timer timer");
        assert_eq!(
            targets("a-b-c.service"),
            "a-b-c.service a-b-.service a-.service service"
        );
        assert_eq!(targets("web@.service"), "web@.service service");
        assert_eq!(
            targets("a-b-c@x-y.service"),
            "a-b-c@x-y.service a-b-c@.service a-b-.service a-.service a-b-@.service a-@.service service"
        );
    }
}
