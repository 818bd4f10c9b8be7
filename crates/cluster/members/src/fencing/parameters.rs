//! The parameters of the fence agent for one machine: a file with lines of the form `name=value`.

use std::cmp::Reverse;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::FenceError;

/// Parameters that say which device is meant. The values of all others may be secret.
const PUBLIC: [&str; 5] = ["ip", "ipaddr", "ipport", "plug", "port"];

/// Names and values. They contain passwords, so the type does not implement `Debug`.
pub(super) struct Parameters(Vec<(String, String)>);

impl Parameters {
    /// Reads `NAME.conf` for the first of a machine's `names` that has such a file.
    pub(super) async fn read(directory: &Path, names: &[String]) -> Result<Self, FenceError> {
        let mut path = directory.to_owned();
        // skip names that could lead out of the directory, because other machines choose their own
        // names
        for name in names
            .iter()
            .filter(|name| !name.is_empty() && !name.contains('/'))
        {
            path = directory.join(format!("{name}.conf"));
            let text = match tokio::fs::metadata(&path).await {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                Ok(file) if file.permissions().mode() & 0o077 != 0 => {
                    Err("other users have access to it; run \"chmod 600\" on it".to_owned())
                }
                _ => tokio::fs::read_to_string(&path)
                    .await
                    .map_err(|error| error.to_string()),
            };
            return text
                .and_then(|text| Self::parse(&text))
                .map_err(|problem| FenceError::Parameters { path, problem });
        }
        let problem = "no such file; create it with the parameters of the fence agent".to_owned();
        Err(FenceError::Parameters { path, problem })
    }

    /// Parses the file. An error never quotes the text, which may contain passwords.
    fn parse(text: &str) -> Result<Self, String> {
        let mut parameters = Vec::new();
        for (line, number) in text.lines().map(str::trim).zip(1..) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            match line
                .split_once('=')
                .map(|(name, value)| (name.trim(), value.trim()))
            {
                None | Some(("", _)) => return Err(format!("line {number}: expected name=value")),
                // refuse an action in the file, which could make a mere test switch the machine off
                Some(("action" | "option", _)) => {
                    return Err(format!(
                        "line {number}: fleetd sets the action; remove the line"
                    ));
                }
                Some((name, value)) => parameters.push((name.to_owned(), value.to_owned())),
            }
        }
        Ok(Parameters(parameters))
    }

    /// The standard input of the agent. The action comes first: without one, agents reboot.
    pub(super) fn input(&self, action: &str) -> String {
        let lines = self
            .0
            .iter()
            .map(|(name, value)| format!("{name}={value}\n"));
        format!("action={action}\n{}", lines.collect::<String>())
    }

    /// Removes values from the agent's output. Agents quote misspelled parameters and failed commands.
    pub(super) fn redact(&self, output: &str) -> String {
        let secret = self.0.iter().filter(|(name, _)| !PUBLIC.contains(&&**name));
        let mut values: Vec<&str> = secret.map(|(_, value)| value.trim_matches('"')).collect();
        // do not hide one-character values, such as that of lanplus=1
        values.retain(|value| value.len() > 1);
        // replace the longest first, because one value may contain another
        values.sort_by_key(|value| Reverse(value.len()));
        values
            .iter()
            .fold(output.to_owned(), |text, value| text.replace(value, "***"))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn values_reach_the_agent_but_no_message() {
        let text = "# rack 2\nip = bmc1\nusername=admin\n\npasword=\"admin=42\"\nlanplus=1";
        let parameters = Parameters::parse(text).unwrap();
        let input = "action=off\nip=bmc1\nusername=admin\npasword=\"admin=42\"\nlanplus=1\n";
        assert_eq!(parameters.input("off"), input);
        assert_eq!(
            parameters.redact("-H bmc1 -U admin -P admin=42"),
            "-H bmc1 -U *** -P ***"
        );
        let problem = |text| Parameters::parse(text).err().unwrap();
        assert_eq!(problem("\nsesame"), "line 2: expected name=value");
        assert!(problem("action =reboot").contains("fleetd sets the action"));
    }

    #[tokio::test]
    async fn only_a_private_file_in_the_directory_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let read = async |name: &str| {
            let names = ["1f8dd964", name].map(str::to_owned);
            let parameters = Parameters::read(directory.path(), &names).await;
            parameters.map(drop).map_err(|error| error.to_string())
        };
        assert!(
            read("m1")
                .await
                .unwrap_err()
                .contains("m1.conf: no such file")
        );
        let file = std::fs::File::create(directory.path().join("m1.conf")).unwrap();
        file.set_permissions(PermissionsExt::from_mode(0o640))
            .unwrap();
        assert!(read("m1").await.unwrap_err().contains("chmod 600"));
        file.set_permissions(PermissionsExt::from_mode(0o600))
            .unwrap();
        assert_eq!(read("m1").await, Ok(()));
        assert!(read("./m1").await.is_err());
    }
}
