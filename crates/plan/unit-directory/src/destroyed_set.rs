//! What is lost with a set.

use api_types::warning::{Warning, WarningKind};
use model::deployment::{Content, CredentialAction};
use model::text::names;

/// Returns a warning if a deployment leaves nothing of a set that has credentials. Other
/// deployments get none for deleting a credential, because the history keeps its value.
pub(crate) fn lost_credentials(set: &str, content: &Content) -> Option<Warning> {
    let credentials = &content.credentials;
    let leaves_nothing = content.units.iter().all(|unit| unit.action.is_removal())
        && credentials
            .iter()
            .all(|credential| credential.action == CredentialAction::Delete);
    let lost = Vec::from_iter(credentials.iter().map(|it| it.name.as_str()));
    (leaves_nothing && !lost.is_empty()).then(|| {
        WarningKind::LostCredential.says(format!(
            "the credentials of the set {set} are deleted: {}; a later apply needs their files in \
             credentials/, and these lack the variables that were set by command",
            names(&lost)
        ))
    })
}
