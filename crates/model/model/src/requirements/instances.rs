//! `Instances=` in a template: how many instances `fleetctl apply` creates.
//!
//! The scheduler ignores the option: each instance is a unit of its own.

use unitfile::{UnitFile, UnitOption};

use super::options::{INSTANCES, SECTION, typed};

/// The value of `Instances=` in the file of a template. `None` if it has none, or an invalid one.
pub fn instances(template: &UnitFile) -> Option<u32> {
    (typed::INSTANCES.parse)(template.values(SECTION, INSTANCES).last()?)
}

/// The unit file of an instance: that of its template without `Instances=`. So another number of
/// instances does not change the existing ones.
pub fn instance_file(template: &UnitFile) -> UnitFile {
    template.without(SECTION, INSTANCES)
}

/// The file of a template with another `Instances=`.
pub fn with_instances(template: &UnitFile, count: Option<u32>) -> UnitFile {
    if instances(template) == count {
        return template.clone();
    }
    let mut options = instance_file(template).options().to_vec();
    options.extend(count.map(|count| UnitOption {
        section: SECTION.to_owned(),
        name: INSTANCES.to_owned(),
        value: count.to_string(),
    }));
    // no error is expected: the other options come from a unit file, and the new one is a number
    UnitFile::from_options(options).unwrap_or_else(|_| template.clone())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn template(section: &str) -> UnitFile {
        UnitFile::parse(format!("[Service]\nExecStart=/x\n[X-Fleet]\n{section}").as_bytes())
            .unwrap()
    }

    fn error(unit: &str, section: &str) -> String {
        let result = crate::requirements::validate(&unit.parse().unwrap(), &template(section));
        result.map_or_else(|error| error.to_string(), |()| String::new())
    }

    #[test]
    fn the_last_value_counts() {
        assert_eq!(instances(&template("Instances=3\nInstances=5")), Some(5));
        assert_eq!(instances(&template("Global=no")), None);
    }

    #[test]
    fn the_file_of_an_instance_does_not_depend_on_their_number() {
        let file = instance_file(&template("Instances=3"));
        assert_eq!(file.to_string(), "[Service]\nExecStart=/x\n");
        assert_eq!(file, instance_file(&template("Instances=4")));
    }

    #[test]
    fn invalid_values_are_refused() {
        assert_eq!(error("web@.service", "Instances=0"), "");
        assert_eq!(error("web@1.service", "Instances=3"), "");
        for value in ["-1", "10001", "3 4", ""] {
            assert_eq!(
                error("web@.service", &format!("Instances={value}")),
                format!("invalid Instances \"{value}\": expected a number from 0 to 10000")
            );
        }
        assert_eq!(
            error("web.service", "Instances=3"),
            "Instances can only be used in a template such as web@.service"
        );
    }
}
