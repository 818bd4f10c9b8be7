//! The refusal of machines and clients whose release is older than the previous one.
//!
//! Each place that meets such a program reports it with [`TooOld`]. The packages' scripts have a copy
//! of the text, in `packaging/functions.sh`.

use std::fmt;

/// The earliest release that works with this one.
const OLDEST_RELEASE: &str = "1.7.0";

/// A machine or a client that does not work with this release.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TooOld {
    /// The machine's name for people; none for fleetctl.
    machine: Option<String>,
    version: String,
}

impl TooOld {
    /// Refuses a machine that is known to be too old.
    pub fn machine(name: impl fmt::Display, version: &str) -> TooOld {
        TooOld {
            machine: Some(name.to_string()),
            version: version.to_owned(),
        }
    }

    /// Refuses a machine by the version of its fleetd.
    ///
    /// # Errors
    /// The version is before the previous release.
    pub fn check_machine(name: impl fmt::Display, version: &str) -> Result<(), TooOld> {
        if is_before(version, OLDEST_RELEASE) {
            return Err(TooOld::machine(name, version));
        }
        Ok(())
    }

    /// Refuses fleetctl by its version.
    ///
    /// # Errors
    /// The version is before the previous release.
    pub fn check_fleetctl(version: &str) -> Result<(), TooOld> {
        if is_before(version, OLDEST_RELEASE) {
            let (machine, version) = (None, version.to_owned());
            return Err(TooOld { machine, version });
        }
        Ok(())
    }
}

impl fmt::Display for TooOld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = self.machine.as_deref().unwrap_or("this fleetctl");
        let (version, own) = (&self.version, env!("CARGO_PKG_VERSION"));
        write!(
            f,
            "{subject} has release {version}, and Flotilla {own} works only with {OLDEST_RELEASE} and later; "
        )?;
        match self.machine {
            Some(_) => write!(
                f,
                "upgrade to {OLDEST_RELEASE} first, or stop fleetd on all machines, upgrade them together, and reboot them"
            ),
            None => f.write_str("upgrade fleetctl"),
        }
    }
}

impl std::error::Error for TooOld {}

/// Compares the major and minor numbers. A text that is no version is before nothing.
fn is_before(version: &str, other: &str) -> bool {
    let numbers = |text: &str| -> Option<(u32, u32)> {
        let mut parts = text.split('.');
        Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
    };
    numbers(version).is_some_and(|version| Some(version) < numbers(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_releases_before_the_previous_one_are_refused() {
        for version in ["1.0.0", "1.6.9", "1.6.0-rc1"] {
            assert!(TooOld::check_machine("m1", version).is_err(), "{version}");
            assert!(TooOld::check_fleetctl(version).is_err(), "{version}");
        }
        for version in ["1.7.0", "1.7.0-rc1", "1.10.0", "2.0.0", "3.1.0", "", "dev"] {
            assert_eq!(TooOld::check_machine("m1", version), Ok(()), "{version}");
            assert_eq!(TooOld::check_fleetctl(version), Ok(()), "{version}");
        }
    }

    #[test]
    fn the_packages_refuse_with_the_same_words() {
        let script = include_str!("../../../../packaging/functions.sh");
        assert!(script.contains(&format!("\noldest_release={OLDEST_RELEASE}\n")));
        let script = script
            .replace("$oldest_release", OLDEST_RELEASE)
            .replace("$version", env!("CARGO_PKG_VERSION"));
        assert!(script.contains(&TooOld::machine("$1", "$2").to_string()));
    }
}
