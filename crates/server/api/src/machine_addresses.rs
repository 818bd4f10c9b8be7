//! The own addresses of the machines, which no unit may have (`Address=`).

use api_types::v2::{CheckedAddress, FileProblem};
use model::Cluster;
use model::address::{MachineAddresses, conflict_with_machine};
use records::RecordKind;

use crate::Api;
use crate::error::ApiError;

impl Api {
    /// Returns all addresses of the registered machines, and the address in the cluster of each member,
    /// even of one that is off.
    pub(crate) fn machine_addresses(&self, cluster: &Cluster) -> MachineAddresses {
        let mut addresses = MachineAddresses::new();
        if let Some(handle) = &self.cluster {
            let list = handle.access_list.subscribe();
            let list = list.borrow();
            for (id, member) in &list.members {
                addresses.extend(list.peer(id).map(|peer| (peer.address, id.clone())));
                addresses.extend(member.address.parse().ok().map(|ip| (ip, id.clone())));
            }
        }
        for (id, machine) in &cluster.machines {
            let own = machine.own_addresses.iter().copied();
            let own = own.chain(machine.address.parse().ok());
            addresses.extend(own.map(|ip| (ip, id.clone())));
        }
        addresses
    }

    /// Returns an error for each address in unit files that belongs to a machine.
    pub(crate) async fn address_problems(
        &self,
        addresses: &[CheckedAddress],
    ) -> Result<Vec<FileProblem>, ApiError> {
        if addresses.is_empty() {
            return Ok(Vec::new());
        }
        let cluster = self.read_records(&[RecordKind::Machines]).await?;
        let machines = self.machine_addresses(&cluster);
        let problem = |address: &CheckedAddress| {
            Some(FileProblem {
                message: conflict_with_machine(address.ip, &machines)?.to_string(),
                path: address.path.clone(),
                line: address.line,
                error: true,
            })
        };
        Ok(addresses.iter().filter_map(problem).collect())
    }
}
