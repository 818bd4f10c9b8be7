//! The templates that systemd instantiates for a unit: `OnFailure=alert@%n.service`, or a socket
//! with `Accept=yes`.
//!
//! systemd looks for the file of the template on its own machine, so every machine needs the
//! templates that its units refer to.

use std::collections::BTreeSet;

use unitfile::{UnitFile, UnitName, UnitType};

/// A template that a unit refers to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TemplateReference {
    /// The template, such as `alert@.service`.
    pub template: UnitName,
    /// The instance. None if its name depends on the machine or on a connection.
    pub instance: Option<UnitName>,
}

/// The options whose units systemd starts. `After=`, `PartOf=` and others start nothing.
const STARTING_OPTIONS: [(&str, &str); 12] = [
    ("Unit", "Wants"),
    ("Unit", "Requires"),
    ("Unit", "BindsTo"),
    ("Unit", "BindTo"),
    ("Unit", "Upholds"),
    ("Unit", "OnFailure"),
    ("Unit", "OnSuccess"),
    ("Service", "Sockets"),
    ("Socket", "Service"),
    ("Timer", "Unit"),
    ("Path", "Unit"),
    ("Install", "Also"),
];

/// Stands for a text that only the machine knows, such as `%H`. No unit name has this character.
const UNKNOWN: &str = "*";

/// The templates that a unit refers to, each once, in order.
pub(super) fn templates(unit: &UnitName, file: &UnitFile) -> Vec<TemplateReference> {
    let starting_options = file.read_options().iter().filter(|option| {
        let name = (option.section.as_str(), option.name.as_str());
        STARTING_OPTIONS.contains(&name)
    });
    let named = starting_options
        .flat_map(|option| option.value.split_whitespace())
        .map(|word| word.trim_matches(['"', '\'']))
        .filter_map(|name| reference(unit, name));
    let references: BTreeSet<TemplateReference> =
        named.chain(triggered_template(unit, file)).collect();
    references.into_iter().collect()
}

/// The template that a socket, timer or path unit starts if its file names no other unit.
fn triggered_template(unit: &UnitName, file: &UnitFile) -> Option<TemplateReference> {
    let names_unit = |section, option| file.values(section, option).any(|value| !value.is_empty());
    let names_other = match unit.unit_type() {
        UnitType::Socket if file.is_enabled("Socket", "Accept") => {
            // systemd names the instances after the connections
            let template = UnitName::parse(&format!("{}@.service", unit.prefix())).ok()?;
            return Some(TemplateReference {
                template,
                instance: None,
            });
        }
        UnitType::Socket => names_unit("Socket", "Service"),
        UnitType::Timer => names_unit("Timer", "Unit"),
        UnitType::Path => names_unit("Path", "Unit"),
        _ => true,
    };
    if names_other {
        None
    } else {
        reference(unit, &format!("{}.service", unit.stem()))
    }
}

/// Reads a name in the file of `unit`. None if it names no template and no instance.
fn reference(unit: &UnitName, name: &str) -> Option<TemplateReference> {
    if !name.contains('@') {
        return None;
    }
    let name = expand(name, unit);
    let (stem, suffix) = name.rsplit_once('.')?;
    let (prefix, instance) = stem.split_once('@')?;
    // systemd completes the name of a template with the unit's own instance, or else its prefix
    let own_instance = match unit.instance() {
        Some("") => UNKNOWN,
        own => own.unwrap_or(unit.prefix()),
    };
    let instance = if instance.is_empty() {
        own_instance
    } else {
        instance
    };
    Some(TemplateReference {
        template: UnitName::parse(&format!("{prefix}@.{suffix}")).ok()?,
        instance: UnitName::parse(&format!("{prefix}@{instance}.{suffix}")).ok(),
    })
}

/// Replaces the specifiers that systemd accepts in the names of other units.
fn expand(text: &str, unit: &UnitName) -> String {
    let is_template = unit.is_template();
    let mut expanded = String::with_capacity(text.len());
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        if character != '%' {
            expanded.push(character);
            continue;
        }
        expanded.push_str(match characters.next() {
            Some('%') => "%",
            Some('p') => unit.prefix(),
            Some('j') => unit.prefix().rsplit('-').next().unwrap_or_default(),
            Some('n') if !is_template => unit.as_str(),
            Some('N') if !is_template => unit.stem(),
            Some('i') if !is_template => unit.instance().unwrap_or_default(),
            _ => UNKNOWN,
        });
    }
    expanded
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The templates that a unit refers to, each with its instance.
    fn references(unit: &str, text: &str) -> Vec<String> {
        let file = UnitFile::parse(text.as_bytes()).unwrap();
        let references = templates(&UnitName::parse(unit).unwrap(), &file).into_iter();
        references
            .map(|TemplateReference { template, instance }| match instance {
                Some(instance) => format!("{template} {instance}"),
                None => format!("{template} ?"),
            })
            .collect()
    }

    #[test]
    fn units_that_systemd_starts_are_references() {
        for option in [
            "[Unit]\nWants",
            "[Unit]\nRequires",
            "[Unit]\nBindsTo",
            "[Unit]\nUpholds",
            "[Unit]\nOnFailure",
            "[Unit]\nOnSuccess",
            "[Service]\nSockets",
        ] {
            let text = format!("{option}=plain.service a@x.service\n");
            assert_eq!(references("web.service", &text), ["a@.service a@x.service"]);
        }
        for option in ["After", "Before", "PartOf", "Conflicts", "Requisite"] {
            let text = format!("[Unit]\n{option}=a@x.service\n");
            assert!(references("web.service", &text).is_empty(), "{option}");
        }
    }

    #[test]
    fn specifiers_are_expanded_as_by_systemd() {
        for (unit, name, expected) in [
            (
                "web.service",
                "a@%n.service",
                "a@.service a@web.service.service",
            ),
            (
                "web@1.service",
                "a@%N.service",
                "a@.service a@web@1.service",
            ),
            (
                "web@1.service",
                "%p-a@%i.service",
                "web-a@.service web-a@1.service",
            ),
            (
                "big-web.service",
                "a@%j.service",
                "a@.service a@web.service",
            ),
            ("web.service", "a@%H-%n.service", "a@.service ?"),
            // the name of a template alone
            ("web@1.service", "a@.service", "a@.service a@1.service"),
            ("web.service", "a@.service", "a@.service a@web.service"),
            // a template does not know its instances
            ("web@.service", "a@%i.service", "a@.service ?"),
            ("web@.service", "%p-a@%n.service", "web-a@.service ?"),
        ] {
            let text = format!("[Unit]\nOnFailure={name}\n");
            assert_eq!(references(unit, &text), [expected], "{name} in {unit}");
        }
        // only the machine knows the name of this template
        assert!(references("web.service", "[Unit]\nWants=%H@1.service\n").is_empty());
    }

    #[test]
    fn continued_lines_and_repeated_names_count_once() {
        let text = "[Unit]\nWants=a@1.service \\\n  b@1.service\nOnFailure=a@1.service\n";
        let expected = ["a@.service a@1.service", "b@.service b@1.service"];
        assert_eq!(references("web.service", text), expected);
    }

    #[test]
    fn triggers_refer_to_the_unit_that_they_start() {
        for (unit, text, expected) in [
            ("a.socket", "[Socket]\nAccept=yes\n", "a@.service ?"),
            ("a@1.socket", "[Socket]\nAccept=true\n", "a@.service ?"),
            (
                "a@1.socket",
                "[Socket]\nAccept=no\n",
                "a@.service a@1.service",
            ),
            (
                "a@1.timer",
                "[Timer]\nOnBootSec=1\n",
                "a@.service a@1.service",
            ),
            (
                "a.timer",
                "[Timer]\nUnit=b@x.service\n",
                "b@.service b@x.service",
            ),
            (
                "a.path",
                "[Path]\nUnit=b@x.target\n",
                "b@.target b@x.target",
            ),
            (
                "a.socket",
                "[Socket]\nService=b@x.service\n",
                "b@.service b@x.service",
            ),
        ] {
            assert_eq!(references(unit, text), [expected], "{unit}");
        }
        assert!(references("a.timer", "[Timer]\nOnBootSec=1\n").is_empty());
        assert!(references("a@1.timer", "[Timer]\nUnit=b.service\n").is_empty());
    }
}
