//! Unit arguments of commands: a unit name, a pattern, or the path of a unit file.

mod former_names;
mod quadlets;
pub(crate) mod wider;

use std::io::IsTerminal;
use std::path::PathBuf;

use api_types::v1;
use client::{Client, ClientError, NamespaceChoice};
use model::glob;
use model::quadlet::QuadletKind;
use unitfile::{UnitName, UnitType};

pub(crate) use former_names::{
    find_argument, find_arguments, possible_names, resolve_former_names,
};
pub(crate) use quadlets::{PodMembers, with_members, with_needed};

/// The suffix of names without a type.
const SERVICE: &str = ".service";

/// A unit as given on the command line: `hello`, `units/hello.service`, `/x/web@1`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UnitArgument {
    /// The argument as given.
    pub(crate) text: String,
    /// The unit name in the cluster, not validated.
    pub(crate) name: String,
    /// The path of the local unit file, which may not exist.
    pub(crate) path: PathBuf,
    namespace: NamespaceChoice,
}

impl UnitArgument {
    /// Derives name and path from an argument. The suffix `.service` is optional.
    pub(crate) fn new(namespace: &NamespaceChoice, text: &str) -> Self {
        let path = PathBuf::from(with_suffix(text));
        let file_name = path.file_name().and_then(|name| name.to_str());
        // local files have no namespace in their names: `staging--web` is read from `web.service`
        let prefixed = file_name.filter(|name| namespace.plain(name) != *name);
        UnitArgument {
            text: text.to_owned(),
            namespace: namespace.clone(),
            name: namespace.qualify(&whole_name(text)),
            path: prefixed.map_or_else(
                || path.clone(),
                |name| path.with_file_name(namespace.plain(name)),
            ),
        }
    }

    /// Whether the unit name is valid. A cluster cannot have any other unit.
    pub(crate) fn has_valid_name(&self) -> bool {
        UnitName::parse(&self.name).is_ok()
    }

    /// Whether the argument is a pattern, such as `web@*`. No unit name has these characters.
    pub(crate) fn is_pattern(&self) -> bool {
        self.name.contains(['*', '?', '['])
    }

    /// Whether the argument stands for all units of the cluster that match it.
    ///
    /// The shell passes on `*.service` and `units/*` as they are if they match no file. A command must
    /// not stop the whole cluster then, so a pattern has to begin with a part of a unit name.
    fn selects_units(&self) -> bool {
        self.is_pattern() && !self.text.contains('/') && !self.text.starts_with(['*', '?', '['])
    }

    /// Whether the argument names the unit or is a pattern that matches it.
    pub(crate) fn matches(&self, unit: &str) -> bool {
        self.name == unit || glob::matches(&self.name, unit)
    }

    /// The argument for another unit, whose file would be in the same directory.
    pub(crate) fn for_sibling(&self, name: &str) -> UnitArgument {
        UnitArgument::new(&self.namespace, &self.sibling(name).to_string_lossy())
    }

    /// Whether there is a local file for the unit, or a Quadlet with its name.
    pub(crate) fn is_local(&self) -> bool {
        let mut quadlets = ["container", "kube"].into_iter();
        self.path.exists() || quadlets.any(|suffix| self.path.with_extension(suffix).exists())
    }

    /// Whether the argument is the name of a Quadlet.
    fn is_quadlet(&self) -> bool {
        let suffix = self.text.rsplit_once('.').map(|(_, suffix)| suffix);
        suffix.and_then(QuadletKind::from_suffix).is_some()
    }

    /// The path of another file in the directory of the unit file.
    pub(crate) fn sibling(&self, name: &str) -> PathBuf {
        self.path.with_file_name(self.namespace.plain(name))
    }
}

/// Parses unit arguments and drops repeated units.
pub(crate) fn parse_arguments(namespace: &NamespaceChoice, texts: &[String]) -> Vec<UnitArgument> {
    without_repetitions(
        texts
            .iter()
            .map(|text| UnitArgument::new(namespace, text))
            .collect(),
    )
}

fn without_repetitions(mut arguments: Vec<UnitArgument>) -> Vec<UnitArgument> {
    let mut seen = std::collections::HashSet::new();
    arguments.retain(|argument| seen.insert(argument.name.clone()));
    arguments
}

/// The unit name in an argument, without adding a namespace: `web.service` for `units/web`.
pub(crate) fn whole_name(text: &str) -> String {
    with_suffix(base_name(text))
}

/// Parses the arguments of a command that lists units. A terminal learns what its patterns pass over.
///
/// # Errors
/// An argument has several meanings.
pub(crate) async fn for_list(
    client: &Client,
    texts: &[String],
) -> anyhow::Result<Vec<UnitArgument>> {
    let arguments = parse_arguments(client.namespace(), texts);
    note_on_terminal(client, &arguments).await;
    if !wider::may_widen_list() {
        return Ok(arguments);
    }
    wider::widen_to_patterns(client, arguments).await
}

/// Tells a terminal which units the patterns of a command that only reads have passed over.
pub(crate) async fn note_on_terminal(client: &Client, arguments: &[UnitArgument]) {
    if std::io::stderr().is_terminal() && arguments.iter().any(UnitArgument::selects_units) {
        let units = client.unit_summaries().await.unwrap_or_default();
        let names = Vec::from_iter(units.into_iter().map(|unit| unit.name));
        note_passed_over(&passed_over(arguments, &names));
    }
}

/// Whether a list with these arguments shows a unit. Without arguments, it shows all units of
/// the namespace.
pub(crate) fn is_selected(
    namespace: &NamespaceChoice,
    arguments: &[UnitArgument],
    unit: &str,
) -> bool {
    let matches = |argument: &UnitArgument| {
        let former = argument.former();
        argument.matches(unit) || former.is_some_and(|former| former.matches(unit))
    };
    (arguments.is_empty() && namespace.contains(unit)) || arguments.iter().any(matches)
}

/// Replaces patterns such as `web@*` with the units of the cluster that match and that `accepts`
/// accepts. A pattern without such a unit stays. Other arguments get the name of the unit that they
/// stand for: see [`find_arguments`]. Also returns what the patterns have [passed over](passed_over).
///
/// # Errors
/// If there is a pattern, and the request fails.
pub(crate) async fn expand_patterns(
    client: &Client,
    arguments: Vec<UnitArgument>,
    accepts: impl Fn(&v1::Unit) -> bool,
) -> Result<(Vec<UnitArgument>, Vec<String>), ClientError> {
    let arguments = resolve_former_names(client, arguments).await;
    if !arguments.iter().any(UnitArgument::selects_units) {
        return Ok((arguments, Vec::new()));
    }
    let units = client.units().await?.into_iter();
    let names: Vec<String> = units.filter(accepts).map(|unit| unit.name).collect();
    let passed_over = passed_over(&arguments, &names);
    Ok((expand(arguments, &names), passed_over))
}

/// Describes the `units` that a pattern would match in systemctl. Here, `shop-*` means `shop-*.service`,
/// as every name without a type does.
pub(crate) fn passed_over(arguments: &[UnitArgument], units: &[String]) -> Vec<String> {
    let describe = |pattern: &UnitArgument| {
        let typed = pattern.name.strip_suffix(SERVICE);
        let typed =
            typed.filter(|_| pattern.selects_units() && !pattern.text.ends_with(SERVICE))?;
        let is_left_out = |unit: &&String| {
            glob::matches(typed, unit) && !arguments.iter().any(|other| other.matches(unit))
        };
        let others = Vec::from_iter(units.iter().filter(is_left_out));
        let (text, suffix) = (&pattern.text, others.first()?.rsplit_once('.')?.1);
        Some(format!(
            "'{text}' selects only services, and passes over {}; add '{text}.{suffix}'",
            terminal::format::names(&others)
        ))
    };
    arguments.iter().filter_map(describe).collect()
}

/// Prints a note for each pattern that has [passed over](passed_over) units.
pub(crate) fn note_passed_over(notes: &[String]) {
    for note in notes {
        terminal::output::eprint(&format!("Note: {note}"));
    }
}

/// Replaces each pattern with the `units` that match it. If none does, tries the pattern's meaning
/// in fleet 1.0: `db*.target` as `db*.target.service`.
fn expand(arguments: Vec<UnitArgument>, units: &[String]) -> Vec<UnitArgument> {
    let select = |pattern: &UnitArgument| -> Vec<UnitArgument> {
        let selected = units.iter().filter(|unit| pattern.matches(unit));
        selected
            .map(|unit| UnitArgument::new(&pattern.namespace, unit))
            .collect()
    };
    let mut expanded = Vec::new();
    for argument in arguments {
        let mut selected = Vec::new();
        if argument.selects_units() {
            selected = select(&argument);
            if let Some(former) = argument.former().filter(|_| selected.is_empty()) {
                selected = select(&former);
            }
        }
        if selected.is_empty() {
            expanded.push(argument);
        } else {
            expanded.append(&mut selected);
        }
    }
    without_repetitions(expanded)
}

/// Whether a unit name is that of a template.
pub(crate) fn is_template(name: &str) -> bool {
    UnitName::parse(name).is_ok_and(|name| name.is_template())
}

/// The pattern for the instances of a template: `web@*.service`. `None` if the unit is not a
/// template.
pub(crate) fn instances_pattern(unit: &str) -> Option<String> {
    is_template(unit).then(|| unit.replacen("@.", "@*.", 1))
}

/// [`instances_pattern`] as an argument in a shell: `'web@*'`.
pub(crate) fn instances_argument(unit: &str) -> Option<String> {
    let pattern = instances_pattern(unit)?;
    let argument = pattern.strip_suffix(".service").unwrap_or(&pattern);
    Some(format!("'{argument}'"))
}

/// Completes a unit name: `web` and the Quadlet `web.container` become `web.service`. A name with a
/// type stays as it is, including `.scope`, although no unit file can have that type.
fn with_suffix(text: &str) -> String {
    let (stem, suffix) = text.rsplit_once('.').unwrap_or((text, ""));
    if let Some(kind) = QuadletKind::from_suffix(suffix) {
        kind.service_of(stem)
    } else if suffix == "scope" || UnitType::from_suffix(suffix).is_some() {
        text.to_owned()
    } else {
        format!("{text}{SERVICE}")
    }
}

/// The last component of a path, or `.` if it is empty, as in Go's `path.Base`.
fn base_name(text: &str) -> &str {
    match text.trim_end_matches('/').rsplit('/').next() {
        None | Some("") => ".",
        Some(base) => base,
    }
}

/// The service to which a unit belongs: its template, or the unit itself.
pub(crate) fn service_of(unit: &str) -> String {
    let template = UnitName::parse(unit).ok().and_then(|name| name.template());
    template.map_or_else(|| unit.to_owned(), |template| template.to_string())
}

#[cfg(test)]
mod tests {
    use super::{NamespaceChoice, UnitArgument, expand, instances_argument, parse_arguments};

    #[test]
    fn arguments_become_names_and_paths() {
        for (text, name, path) in [
            ("hello", "hello.service", "hello.service"),
            ("./d/hello", "hello.service", "./d/hello.service"),
            ("/x/y/hello.service", "hello.service", "/x/y/hello.service"),
            ("d/foo.target", "foo.target", "d/foo.target"),
            ("foo.slice", "foo.slice", "foo.slice"),
            ("foo.swap", "foo.swap", "foo.swap"),
            ("session-1.scope", "session-1.scope", "session-1.scope"),
            ("foo.bar", "foo.bar.service", "foo.bar.service"),
            ("target", "target.service", "target.service"),
            ("web@1.socket", "web@1.socket", "web@1.socket"),
            ("", "..service", ".service"),
            (".", "..service", "..service"),
        ] {
            let argument = UnitArgument::new(&NamespaceChoice::default(), text);
            assert_eq!(
                (argument.name.as_str(), argument.path.to_str()),
                (name, Some(path)),
                "{text:?}"
            );
        }
    }

    #[test]
    fn patterns_stand_for_units_of_the_cluster() {
        let units = [
            "db.service",
            "web@.service",
            "web@1.service",
            "web@1.socket",
            "suite-a.target",
            "suite-b.slice.service",
        ];
        let units = units.map(str::to_owned);
        for (texts, expanded) in [
            (
                ["db", "web@*"],
                vec!["db.service", "web@.service", "web@1.service"],
            ),
            (["web@1", "web@?"], vec!["web@1.service"]),
            (
                ["web@*.socket", "w*"],
                vec!["web@1.socket", "web@.service", "web@1.service"],
            ),
            (["nosuch*", "db"], vec!["nosuch*.service", "db.service"]),
            (
                ["suite*.target", "suite*.slice"],
                vec!["suite-a.target", "suite-b.slice.service"],
            ),
            // the shell has found no such files
            (
                ["*.service", "units/web*"],
                vec!["*.service", "web*.service"],
            ),
        ] {
            let arguments = parse_arguments(&NamespaceChoice::default(), &texts.map(str::to_owned));
            let arguments = expand(arguments, &units).into_iter();
            let names: Vec<String> = arguments.map(|argument| argument.name).collect();
            assert_eq!(names, expanded, "{texts:?}");
        }
    }

    #[test]
    fn a_pattern_names_the_instances_of_a_template() {
        assert_eq!(
            instances_argument("web@.service").as_deref(),
            Some("'web@*'")
        );
        assert_eq!(
            instances_argument("web@.socket").as_deref(),
            Some("'web@*.socket'")
        );
        assert_eq!(instances_argument("web@1.service"), None);
    }

    #[test]
    fn repeated_units_are_dropped() {
        let texts = ["hello", "d/hello.service", "b"].map(str::to_owned);
        let names: Vec<_> = parse_arguments(&NamespaceChoice::default(), &texts)
            .into_iter()
            .map(|argument| argument.name)
            .collect();
        assert_eq!(names, ["hello.service", "b.service"]);
    }
}
