//! The replacement of the cluster's CA, and what is left of it to do.

use serde::{Deserialize, Serialize};

use super::naming::{Naming, list};
use super::{CaReplacement, ClusterStatus, UserResponse};
use model::ca_replacement::Phase;

/// Asks for a new CA.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct ReplaceCaRequest {
    /// A certificate signing request (PEM). With it, the calling user gets a certificate of the new
    /// CA, and so keeps access to the cluster.
    pub certificate_request: String,
}

/// The replacement that a request has begun, or has found in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ReplaceCaResponse {
    /// The number of the replacement, from 1. The cluster's status has the same number in
    /// `caReplacement.generation`.
    pub generation: u32,
    /// The calling user's new certificate. Absent if the request has no `certificateRequest`, does
    /// not come from a user, or finds a replacement already in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<RenewedUser>,
}

/// A user with a certificate of the new CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RenewedUser {
    /// The user's name.
    pub name: String,
    /// The certificates.
    #[serde(flatten)]
    pub identity: UserResponse,
}

impl CaReplacement {
    /// Says what the cluster does now. `None` if it has finished.
    pub fn activity(&self) -> Option<&'static str> {
        match self.phase {
            Phase::Preparing => Some("step 1 of 3, machines make new keys"),
            Phase::Switching => Some("step 2 of 3, machines switch to their new certificates"),
            Phase::Revoking => {
                Some("step 3 of 3, machines delete their old keys; credentials are encrypted again")
            }
            Phase::Finished => None,
        }
    }
}

impl ClusterStatus {
    /// Describes the progress of a replacement of the CA, or the machines that it has left out. `name`
    /// returns what people call the machine with an ID.
    pub fn describe_ca_replacement(&self, name: impl Fn(&str) -> String) -> Option<String> {
        let replacement = self.ca_replacement.as_ref()?;
        let pending = replacement.pending.iter().map(String::as_str);
        match replacement.activity() {
            Some(activity) => {
                let awaited: Vec<&str> = pending.filter(|id| !self.is_offline(id)).collect();
                Some(describe_progress(replacement, activity, &awaited, &name))
            }
            None if replacement.pending.is_empty() => None,
            None => Some(self.describe_left_out(&Vec::from_iter(pending), &name)),
        }
    }

    /// Describes the users who have lost their access with the old CA.
    pub fn describe_users_without_certificate(&self) -> Option<String> {
        let replacement = self.ca_replacement.as_ref()?;
        let users = match replacement.users_without_certificate {
            count if count == 0 || replacement.phase != Phase::Finished => return None,
            1 => "1 user has".to_owned(),
            count => format!("{count} users have"),
        };
        Some(format!(
            "{users} no certificate of the new CA: see \"fleetctl cluster user list\", and add them \
             again or remove them."
        ))
    }

    /// Whether a member has no certificate of the present CA.
    pub fn is_left_out(&self, id: &str) -> bool {
        self.ca_replacement.as_ref().is_some_and(|replacement| {
            replacement.phase == Phase::Finished
                && replacement.pending.iter().any(|pending| pending == id)
        })
    }

    fn is_offline(&self, id: &str) -> bool {
        let mut members = self.members.iter();
        members.any(|it| it.machine_id == id && it.online == Some(false) && !it.behind)
    }

    fn describe_left_out(&self, machines: &[&str], name: Naming<'_>) -> String {
        let remedy = if self.etcd_servers.is_empty() {
            "To return a machine, run \"fleetctl cluster token\", and the printed command on that machine."
        } else {
            "A machine gets a new one when it reaches etcd."
        };
        format!(
            "The CA was replaced without {}: the old certificate no longer counts. {remedy}",
            list(machines, name)
        )
    }
}

fn describe_progress(
    replacement: &CaReplacement,
    activity: &str,
    awaited: &[&str],
    name: Naming<'_>,
) -> String {
    let text = format!("{} is replacing the CA: {activity}.", replacement.author);
    if awaited.is_empty() {
        return text;
    }
    format!(
        "{text} Waiting for {}. If that lasts, see \"journalctl -u fleet\" there, or switch the \
         machine off.",
        list(awaited, name)
    )
}

/// What a machine says that has missed the replacement of the CA. `member` is the address of one that
/// has the new CA.
pub fn missed_ca_replacement(member: &str) -> String {
    format!(
        "This machine was off when the cluster replaced its CA, and its certificate no longer counts. \
         To return with its machine ID, run \"fleetctl cluster token\" on the member at {member}, and \
         the printed command here."
    )
}
