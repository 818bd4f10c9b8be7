//! Connects to the registry: to etcd, or to the embedded store of this fleetd.

use std::time::Duration;

use records::{Channel, Options, Registry};

use crate::config::Config;
use crate::embedded_store::EmbeddedStore;

/// The timeout for `etcd_request_timeout=0`, which means "no limit".
const NO_LIMIT: Duration = Duration::from_secs(24 * 60 * 60);

/// The least timeout for the embedded store: its members need up to two seconds to elect a leader.
const MIN_STORE_TIMEOUT: Duration = Duration::from_millis(2500);

/// Creates a registry client. It connects with its first request.
///
/// # Errors
/// A URL is invalid, or a certificate cannot be used.
pub async fn connect(
    config: &Config,
    store: Option<&EmbeddedStore>,
) -> Result<Registry, records::Error> {
    let options = etcd_options(config);
    let Some(store) = store else {
        return Registry::connect(&options, &config.etcd_key_prefix).await;
    };
    let channel = Channel::Custom(store.store().service());
    let registry = Registry::from_channel(
        channel,
        &config.etcd_key_prefix,
        options.request_timeout.max(MIN_STORE_TIMEOUT),
    )
    .await?;
    registry.observe_revision(store.initial_revision(), 0);
    Ok(registry)
}

/// Creates a registry client whose requests all fail.
pub(crate) async fn unreachable() -> anyhow::Result<Registry> {
    let store = store::Store::in_memory().await?;
    store.close().await?;
    let channel = Channel::Custom(store.service());
    Ok(Registry::from_channel(channel, "/", MIN_STORE_TIMEOUT).await?)
}

/// Returns why fleetd could not use its options for an external etcd, such as its certificates.
pub fn problem_of_etcd_options(config: &Config) -> Option<String> {
    let error = etcd_options(config).check().err();
    error
        .filter(|_| !config.embedded_store)
        .map(|error| error.describe())
}

/// Returns how to reach an external etcd.
pub(crate) fn etcd_options(config: &Config) -> Options {
    Options {
        endpoints: config.etcd_servers.clone(),
        username: config.etcd_username.clone(),
        password: config.etcd_password.clone(),
        ca_file: config.etcd_cafile.clone(),
        cert_file: config.etcd_certfile.clone(),
        key_file: config.etcd_keyfile.clone(),
        request_timeout: match config.etcd_request_timeout {
            Duration::ZERO => NO_LIMIT,
            timeout => timeout,
        },
    }
}
