//! Global options in environment variables, such as `FLEETCTL_ENDPOINT` for `--endpoint`. Empty
//! variables count as unset.

use clap::Arg;

/// Adds the environment variable of a global option. Of several names, the first that is set counts.
pub(crate) fn with_environment(arg: Arg) -> Arg {
    let own = format!("FLEETCTL_{}", arg.get_id().as_str().to_uppercase());
    let names = match arg.get_id().as_str() {
        "version" => vec![],
        "namespace" => vec![&*own, "FLEET_NAMESPACE"],
        "ca_file" => vec!["FLEETCTL_ETCD_CAFILE", &own],
        "cert_file" => vec!["FLEETCTL_ETCD_CERTFILE", &own],
        "key_file" => vec![&*own, "FLEETCTL_ETCD_KEYFILE"],
        _ => vec![&*own],
    };
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    match names.into_iter().find(is_set) {
        // clap takes only static names
        Some(name) => arg.env(&*name.to_owned().leak()).hide_env(true),
        None => arg,
    }
}

/// Returns the name of the first namespace variable that has a value. If none has, returns the
/// first that is set but empty, so that a warning can name it.
pub(super) fn namespace_variable() -> Option<&'static str> {
    let names = ["FLEETCTL_NAMESPACE", "FLEET_NAMESPACE"].into_iter();
    let set = names.filter_map(|name| Some((name, std::env::var_os(name)?)));
    let (name, _) = set.min_by_key(|(_, value)| value.is_empty())?;
    Some(name)
}
