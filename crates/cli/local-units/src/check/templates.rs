//! Invalid values in the `[X-Fleet]` section of a template. The cluster stores such a template, and
//! refuses each of its instances.
//!
//! The reason is that [`validate`] skips most values of a template, even those without specifiers.
//! It checks them only in an instance.

use api_types::v2::FileProblem;
use model::requirements::{RequirementsError, SECTION, validate};
use unitfile::{UnitFile, UnitName, UnitOption, expand_specifiers};

use super::Units;
use super::places::{Places, named_in};

pub(super) fn problems(places: &Places<'_>, units: &Units) -> Vec<FileProblem> {
    let mut problems = Vec::new();
    for (name, unit) in units {
        for message in template_mistakes(name, &unit.file) {
            problems.push(places.warning(name, message.clone(), named_in(&message)));
        }
    }
    problems
}

/// Describes the values of a template that are invalid whatever the name of the instance is.
///
/// A line that expands equally for the instances 1 and 2 does not depend on the name. Each such
/// line is validated by itself, as the file of instance 1.
pub fn template_mistakes(name: &UnitName, file: &UnitFile) -> Vec<String> {
    if !name.is_template() {
        return Vec::new();
    }
    let instance = |id: u8| UnitName::parse(&format!("{}@{id}.{}", name.prefix(), name.suffix()));
    let (Ok(one), Ok(other)) = (instance(1), instance(2)) else {
        return Vec::new();
    };
    let is_fixed = |line: &&UnitOption| {
        expand_specifiers(&line.value, &one) == expand_specifiers(&line.value, &other)
    };
    let mistake = |line: &UnitOption| {
        // keep the automatic ports beside the line, because a health check may name one
        let ports = file.section(SECTION).filter(|option| {
            option.name == "Port"
                && model::requirements::standard_spelling(&option.name, &option.value)
                    .ends_with("auto")
        });
        let alone = UnitFile::from_options(ports.chain([line]).cloned().collect()).ok()?;
        let error = validate(&one, &alone).err()?;
        // The whole template has passed validation. So if this line alone fails as a template, the
        // cause is a line that was left out.
        let needs_other_lines = validate(name, &alone).is_err();
        (is_about_value_of(&error, line) && !needs_other_lines)
            .then(|| format!("{error}; the cluster refuses instances with this value"))
    };
    file.section(SECTION)
        .filter(is_fixed)
        .filter_map(mistake)
        .collect()
}

fn is_about_value_of(error: &RequirementsError, line: &UnitOption) -> bool {
    match error {
        RequirementsError::Value { option, .. } | RequirementsError::Expression { option, .. } => {
            *option == line.name
        }
        _ => false,
    }
}
