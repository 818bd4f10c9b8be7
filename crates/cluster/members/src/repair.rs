//! Repairs this machine's identity with what the cluster knows.
//!
//! The machine's copy of the records has the certificates of the CA and of every machine. Only the
//! machine's private key exists nowhere else. A client of the store has no copy, and must join again.

use std::path::Path;
use std::time::Duration;

use identity::MachineIdentity;
use model::MachineId;
use records::{Channel, Registry};
use store::Store;

/// Maximum time to read a record of the copy in memory.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Repairs the identity in `directory` if a file is damaged or missing.
///
/// # Errors
/// The identity cannot be repaired. The error names the file and the remedy.
#[boxed::future]
pub async fn repair_identity(
    directory: &Path,
    store_dir: &Path,
    machine: &MachineId,
) -> Result<(), identity::Error> {
    let Err(damage) = MachineIdentity::check(directory) else {
        return Ok(());
    };
    tracing::error!(%damage, "repairing the machine's identity with its copy of the cluster's store");
    match known_identity(store_dir, machine).await {
        Ok(Some(known)) => known.restore(directory, machine),
        Ok(None) => Err(damage),
        Err(error) => {
            tracing::error!(
                error = &*error,
                "reading the copy of the cluster's store failed"
            );
            Err(damage)
        }
    }
}

/// What the records know about this machine.
struct KnownIdentity {
    ca: String,
    certificate: String,
    is_only_member: bool,
}

impl KnownIdentity {
    fn restore(&self, directory: &Path, machine: &MachineId) -> Result<(), identity::Error> {
        match MachineIdentity::restore_certificates(directory, &self.ca, &self.certificate) {
            // The only member can replace a lost key, because no other machine has to accept it.
            // Create a temporary identity; fleetd then issues one from the CA in the records.
            Err(_) if self.is_only_member => {
                MachineIdentity::of_first_member(machine, None)?.save(directory)
            }
            restored => restored,
        }
    }
}

async fn known_identity(
    store_dir: &Path,
    machine: &MachineId,
) -> Result<Option<KnownIdentity>, Box<dyn std::error::Error + Send + Sync>> {
    let Some(copy) = store::copy_records(store_dir).await? else {
        return Ok(None);
    };
    let store = Store::on(&copy).await?;
    let registry = Registry::from_channel(Channel::Custom(store.service()), "/", TIMEOUT).await?;
    let records = registry.hidden_identity_records();
    let authority = records.authority().await?;
    let members = records.read_access_list().await?.members;
    store.close().await?;
    let (Some(authority), Some(member)) = (authority, members.get(machine)) else {
        return Ok(None);
    };
    Ok(Some(KnownIdentity {
        ca: authority.certificate,
        certificate: member.certificate.clone(),
        is_only_member: members.len() == 1,
    }))
}
