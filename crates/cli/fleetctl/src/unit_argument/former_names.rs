//! Names such as `db.target`, which once stood for a service.
//!
//! fleet 1.0 appends `.service` to every name whose type it does not know: `db.target` is
//! `db.target.service`, and `web@a.target` an instance of `web@.service`. Such a name keeps this
//! meaning where the service exists and the target does not. So does the name of a Quadlet.

use client::Client;
use unitfile::UnitName;

use super::{SERVICE, UnitArgument, parse_arguments};
use crate::namespace::warn_if_only_outside;

/// The suffixes that fleet 1.0 does not know.
const NEW_SUFFIXES: [&str; 4] = [".scope", ".slice", ".swap", ".target"];

impl UnitArgument {
    /// The service that the argument stood for before fleetctl knew the type in its name. `None` if
    /// the meaning has not changed.
    pub(super) fn former(&self) -> Option<UnitArgument> {
        if self.is_quadlet() {
            return Some(UnitArgument {
                text: self.text.clone(),
                ..UnitArgument::new(&self.namespace, &format!("{}{SERVICE}", self.text))
            });
        }
        let is_new = NEW_SUFFIXES
            .iter()
            .any(|suffix| self.name.ends_with(suffix));
        is_new.then(|| {
            let mut path = self.path.clone().into_os_string();
            path.push(SERVICE);
            UnitArgument {
                name: format!("{}{SERVICE}", self.name),
                path: path.into(),
                ..self.clone()
            }
        })
    }

    /// Whether there is a local file for the unit or its template.
    fn has_file(&self) -> bool {
        let template = template(&self.name).map(|template| self.sibling(&template));
        self.path.is_file() || template.is_some_and(|path| path.is_file())
    }

    /// Whether the cluster has the unit or its template. A failed request counts as no: the command
    /// is about to report it.
    async fn is_in_cluster(&self, client: &Client) -> bool {
        for name in [Some(self.name.clone()), template(&self.name)] {
            if let Some(name) = name
                && matches!(client.unit(&name).await, Ok(Some(_)))
            {
                return true;
            }
        }
        false
    }
}

fn template(name: &str) -> Option<String> {
    let template = UnitName::parse(name).ok()?.template()?;
    Some(template.to_string())
}

/// Parses the argument of a command for one unit.
pub(crate) async fn find_argument(client: &Client, text: &str) -> UnitArgument {
    let argument = UnitArgument::new(client.namespace(), text);
    warn_if_only_outside(client, std::iter::once(argument.name.as_str())).await;
    prefer_existing(client, argument).await
}

/// Parses unit arguments and drops repeated units.
pub(crate) async fn find_arguments(client: &Client, texts: &[String]) -> Vec<UnitArgument> {
    resolve_former_names(client, parse_arguments(client.namespace(), texts)).await
}

/// Replaces arguments with the service that they once stood for, where only that exists.
pub(crate) async fn resolve_former_names(
    client: &Client,
    arguments: Vec<UnitArgument>,
) -> Vec<UnitArgument> {
    warn_if_only_outside(
        client,
        arguments.iter().map(|argument| argument.name.as_str()),
    )
    .await;
    let mut resolved = Vec::with_capacity(arguments.len());
    for argument in arguments {
        resolved.push(prefer_existing(client, argument).await);
    }
    resolved
}

/// Returns both the present and the former meaning of an argument. This is for units that may have
/// been destroyed, so that the cluster cannot tell which one is meant.
pub(crate) fn possible_names(client: &Client, text: &str) -> Vec<String> {
    let argument = UnitArgument::new(client.namespace(), text);
    let former = argument.former().map(|former| former.name);
    [argument.name].into_iter().chain(former).collect()
}

/// Chooses between an argument's present meaning (`db.target`) and its former one
/// (`db.target.service`). A unit in the cluster outranks a local file, and the present meaning wins
/// a tie. For a Quadlet, also looks up `ServiceName=`.
async fn prefer_existing(client: &Client, argument: UnitArgument) -> UnitArgument {
    let Some(former) = argument.former().filter(|_| !argument.is_pattern()) else {
        return argument;
    };
    if argument.is_in_cluster(client).await {
        return argument;
    }
    if former.is_in_cluster(client).await || (!argument.has_file() && former.has_file()) {
        return former;
    }
    match local_units::quadlets::find_service(client, argument.text.as_ref()).await {
        Some(service) => UnitArgument {
            text: argument.text.clone(),
            ..argument.for_sibling(service.as_str())
        },
        None => argument,
    }
}
