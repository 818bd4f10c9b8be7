//! The name servers that Docker gives its containers. `--dns` replaces them, so the relay must ask them.

use std::net::IpAddr;

use dns::View;

const SETTINGS: &str = "/etc/docker/daemon.json";

/// Returns the view for the containers of `commands`; none if it is that of their `unit`.
pub(super) fn container_view(commands: &[String], unit: &View) -> Option<View> {
    with_settings(commands, unit, &std::fs::read(SETTINGS).ok()?)
}

fn with_settings(commands: &[String], unit: &View, settings: &[u8]) -> Option<View> {
    let settings: serde_json::Value = serde_json::from_slice(settings).ok()?;
    let servers = settings["dns"].as_array()?.iter();
    let servers = Vec::<IpAddr>::from_iter(servers.filter_map(|it| it.as_str()?.parse().ok()));
    let mut words = commands
        .iter()
        .flat_map(|line| line.split([' ', '/', '"', '\'']));
    let is_docker = words.any(|word| word.trim_start_matches(['-', '+', '!']) == "docker");
    // the unit's address filter does not apply to a container of Docker
    (is_docker && !servers.is_empty()).then(|| View {
        namespace: unit.namespace.clone(),
        servers,
        ..View::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_container_of_docker_gets_its_configured_servers() {
        let servers = |command: &str, settings: &str| {
            let view = with_settings(&[command.to_owned()], &View::default(), settings.as_bytes());
            view.map(|view| view.servers)
        };
        let office = r#"{"dns": ["10.0.0.53"]}"#;
        let expected = vec![IpAddr::from([10, 0, 0, 53])];
        assert_eq!(servers("/usr/bin/docker run a", office), Some(expected));
        assert_eq!(servers("podman run docker.io/a", office), None);
        for settings in ["{}", r#"{"dns": []}"#, "malformed"] {
            assert_eq!(servers("docker run a", settings), None);
        }
    }
}
