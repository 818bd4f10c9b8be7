//! The error of `publish` and `reissue`.

/// Why this machine's identity cannot be published.
#[derive(Debug, thiserror::Error)]
pub enum PublishError {
    /// The records have the CA of another cluster.
    #[error(
        "the store belongs to another cluster: delete /var/lib/fleet/identity and run \"fleetctl cluster \
         join\" with a token of that cluster, or set another etcd_key_prefix"
    )]
    OtherCluster,
    /// The certificate or its files are unusable.
    #[error("using the machine's identity")]
    Identity(#[from] identity::Error),
    /// The records cannot be written.
    #[error("writing the identity records")]
    Registry(#[from] records::Error),
}
