//! The numbered instances of a template: `web@1.service`, `web@2.service` and so on.

use unitfile::UnitName;

/// The instance of a template with this number. `None` if the name would be too long.
pub fn instance(template: &UnitName, number: u32) -> Option<UnitName> {
    let (prefix, suffix) = (template.prefix(), template.suffix());
    UnitName::parse(&format!("{prefix}@{number}.{suffix}")).ok()
}

/// The number of an instance. `None` for other units, and for instances such as `web@01.service`.
pub fn instance_number(name: &UnitName) -> Option<u32> {
    let text = name.instance()?;
    let number: u32 = text.parse().ok()?;
    (number.to_string() == text).then_some(number)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn instances_have_plain_numbers() {
        let template = UnitName::parse("web@.service").unwrap();
        let third = instance(&template, 3).unwrap();
        assert_eq!(third.as_str(), "web@3.service");
        assert_eq!(instance_number(&third), Some(3));
        for other in [
            "web@03.service",
            "web@+3.service",
            "web@blue.service",
            "web@.service",
            "web.service",
        ] {
            let name = UnitName::parse(other);
            assert_eq!(
                name.ok().and_then(|name| instance_number(&name)),
                None,
                "{other}"
            );
        }
    }
}
