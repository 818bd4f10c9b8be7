//! Keeps the shipped files of a Quadlet apart from its data.
//!
//! Normally `web` has its files in `/opt/fleet/web`, and its data in `/var/opt/fleet/web`. On
//! Fedora CoreOS these are one directory, so the files are at `/opt/fleet/.files/web` instead.

use model::files::DIRECTORY;
use unitfile::{UnitName, expand_specifiers};

use crate::{MountSource, Quadlet};

/// The directory in `/opt/fleet` with the links to the files of such units.
pub const FILES_APART: &str = ".files";

/// Replaces `/opt/fleet/%N` with `/opt/fleet/.files/%N` in a generated service, except in comments.
pub fn with_files_apart(unit: &UnitName, service: &str) -> String {
    let is_in_name = |c: char| c.is_alphanumeric() || "-_.@".contains(c);
    let directory = format!("{DIRECTORY}/");
    let adapt = |line: &str| {
        let mut adapted = line.to_owned();
        for (start, _) in line.rmatch_indices(&directory) {
            let end = start + directory.len();
            let names = ["%N", unit.stem()];
            let after_name = names.iter().find_map(|it| line[end..].strip_prefix(it));
            // `/var/opt/fleet/%N` contains the same text, and must stay
            let begins_path = !line[..start]
                .trim_end_matches(['-', '@'])
                .ends_with(is_in_name);
            let is_whole_name = after_name.is_some_and(|rest| !rest.starts_with(is_in_name));
            if begins_path && is_whole_name && !line.starts_with('#') {
                adapted.insert_str(end, &format!("{FILES_APART}/"));
            }
        }
        adapted
    };
    service.split_inclusive('\n').map(adapt).collect()
}

impl Quadlet {
    /// The relative mounts that have only data, and none of the unit's files.
    pub fn data_paths(&self, unit: &UnitName) -> Vec<String> {
        let relative = self.mounts().into_iter().filter_map(|it| match it.source {
            MountSource::Relative(path) => Some(expand_specifiers(&path, unit)),
            _ => None,
        });
        let mut paths = Vec::from_iter(relative.filter(|path| !self.has_file(path)));
        paths.sort();
        paths
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_paths_of_the_own_files_change() -> Result<(), unitfile::NameError> {
        let unit = UnitName::parse("db.service")?;
        let service = "Exec=-/opt/fleet/%N/a:/a -v /var/opt/fleet/%N/b:/b /opt/fleet/db /opt/fleet/db2\n\
                       #|Exec=/opt/fleet/%N\n";
        let expected = "Exec=-/opt/fleet/.files/%N/a:/a -v /var/opt/fleet/%N/b:/b /opt/fleet/.files/db /opt/fleet/db2\n\
                        #|Exec=/opt/fleet/%N\n";
        assert_eq!(with_files_apart(&unit, service), expected);
        assert_eq!(with_files_apart(&unit, expected), expected);
        Ok(())
    }
}
