//! The settings of fleetd that `init` and `join` need.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context;
use api_types::v2::DEFAULT_CLUSTER_PORT;

/// Some settings of fleet.conf. fleetd checks the whole file when it starts.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FleetConf {
    /// The port on which the machine accepts the other members.
    pub(crate) cluster_port: u16,
    /// Whether `public_ip` is set.
    pub(crate) has_public_ip: bool,
    /// The servers of an external etcd, as in the file. Empty if the members store the records.
    pub(crate) etcd_servers: String,
}

impl FleetConf {
    /// Reads the file at `path`. Without a file, all settings have their defaults.
    ///
    /// # Errors
    /// If the file cannot be read, or `cluster_port` is invalid.
    pub(crate) fn load(path: &Path) -> anyhow::Result<Self> {
        let failed = || format!("cannot read {}", path.display());
        match std::fs::read(path).map(|bytes| unitfile::decode_lossy(&bytes)) {
            Err(error) if error.kind() == ErrorKind::NotFound => FleetConf::parse(""),
            text => FleetConf::parse(&text.with_context(failed)?).with_context(failed),
        }
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        let port = value(text, "cluster_port");
        let cluster_port = match port {
            "" => DEFAULT_CLUSTER_PORT,
            port => port
                .parse()
                .with_context(|| format!("invalid cluster_port {port:?}"))?,
        };
        Ok(FleetConf {
            cluster_port,
            has_public_ip: !value(text, "public_ip").is_empty(),
            etcd_servers: value(text, "etcd_servers").to_owned(),
        })
    }
}

/// The value of an option, without quotes and comments. The last line counts; sections have no
/// effect.
fn value<'a>(text: &'a str, option: &str) -> &'a str {
    let lines = text.lines().map(str::trim);
    let raw = lines
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.split_once('='))
        .filter(|(name, _)| name.trim().eq_ignore_ascii_case(option))
        .last()
        .map_or("", |(_, value)| value.trim());
    let quoted = ['"', '\''].into_iter().find_map(|quote| {
        let inner = raw.strip_prefix(quote)?;
        inner.strip_suffix(quote)
    });
    quoted.unwrap_or_else(|| raw.split(['#', ';']).next().unwrap_or_default().trim())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::FleetConf;

    fn parse(text: &str) -> (u16, String) {
        let conf = FleetConf::parse(text).unwrap();
        (conf.cluster_port, conf.etcd_servers)
    }

    #[test]
    fn settings_are_found_as_fleetd_finds_them() {
        assert_eq!(parse(""), (7443, String::new()));
        assert_eq!(
            parse("#cluster_port=1\n[x]\ncluster_port=2"),
            (7443, String::new())
        );
        assert_eq!(
            parse("cluster_port=1\nCluster_Port = 8443 # ours\netcd_servers=\"http://a,http://b\""),
            (8443, "http://a,http://b".to_owned())
        );
        assert!(FleetConf::parse("cluster_port=x").is_err());
    }
}
