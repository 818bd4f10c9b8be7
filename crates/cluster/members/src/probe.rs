//! Finds out whether a member's machine is on the network, from here or from another member.
//!
//! A probe opens a TCP connection to the cluster's port. The kernel accepts or rejects it, so a
//! machine also answers while its fleetd is busy, frozen or restarting. But another machine may
//! have the address by now, so not every answer counts as a sign that the probed machine is alive:
//!
//! | answer | at the machine's own address | at a unit's address, or one that was only announced |
//! |---|---|---|
//! | the machine's certificate | counts | counts |
//! | another member's certificate | does not count | does not count |
//! | accepted without a certificate; refused; prohibited | counts | does not count |

mod witnesses;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use model::address::address_of_service;
use model::{Cluster, MachineId};
use serde::{Deserialize, Serialize};
use tokio::net::lookup_host;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::MemberConnector;
pub(super) use witnesses::{PATH, answer};

/// The number of probes for each address. With 5 % of the packets lost in each direction, all of
/// them fail once in ten billion times.
const PROBES: u32 = 10;
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// Maximum time for a machine that has accepted a connection to show its certificate.
const CERTIFICATE_TIMEOUT: Duration = Duration::from_millis(750);

/// The result of the probes from one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Reachability {
    Reachable,
    Unreachable,
    /// The probes could not be sent, or their result has not arrived.
    Unknown,
}

/// What shows that the machine is at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Proof {
    AnyAnswer,
    Certificate,
}

/// The addresses that follow units. A machine has one only while it holds the claim.
fn unit_addresses(records: &Cluster) -> BTreeSet<IpAddr> {
    let claimed = records.claims.keys();
    claimed.filter_map(address_of_service).collect()
}

/// Probes a member at all its known addresses.
pub(super) async fn probe(
    machine: &MachineId,
    unit_addresses: &BTreeSet<IpAddr>,
    connector: &MemberConnector,
) -> Reachability {
    probe_until(machine, unit_addresses, connector, None).await
}

/// Whether a member answers within `limit`. A machine that accepts the connection has answered,
/// even if its fleetd stands still and shows no certificate in that time.
pub(super) async fn answers(
    machine: &MachineId,
    connector: &MemberConnector,
    limit: Duration,
) -> bool {
    let (no_unit_addresses, deadline) = (BTreeSet::new(), Instant::now() + limit);
    let probe = probe_until(machine, &no_unit_addresses, connector, Some(deadline));
    // at the deadline, the probe still gets its turn before the timeout
    timeout_at(deadline, probe).await == Ok(Reachability::Reachable)
}

/// Like [`probe`]. The wait for a certificate ends at `deadline`, if there is one.
async fn probe_until(
    machine: &MachineId,
    unit_addresses: &BTreeSet<IpAddr>,
    connector: &MemberConnector,
    deadline: Option<Instant>,
) -> Reachability {
    let Some(published) = connector.access_list().address(machine) else {
        return Reachability::Unknown;
    };
    let mut own = BTreeSet::new();
    for address in [Some(published), connector.instances().address(machine)] {
        let Some(address) = address else { continue };
        match lookup_host(address).await {
            Ok(resolved) => own.extend(resolved),
            Err(_) => return Reachability::Unknown,
        }
    }
    let found = connector.addresses().of(machine);
    let found = found.iter().filter_map(|address| address.parse().ok());
    let is_machine = |stream| async move {
        let deadline = deadline.unwrap_or_else(|| Instant::now() + CERTIFICATE_TIMEOUT);
        Some(
            timeout_at(deadline, connector.identify(stream))
                .await
                .ok()??
                == *machine,
        )
    };
    let addresses = required_proofs(&own, found, unit_addresses);
    let dialer = &connector.dialer;
    let connect = |address| async move {
        // treat a firewall's recent ICMP "prohibited" like a refusal: both are answers
        if dialer.is_rejected(address) {
            return Err(ErrorKind::ConnectionRefused.into());
        }
        dialer.connect(address).await
    };
    probe_with(addresses, connect, is_machine).await
}

/// Decides which answer counts at each address, as in the table above. `own` are the addresses that
/// the machine has published or connects from, and `found` those that were announced for it.
fn required_proofs(
    own: &BTreeSet<SocketAddr>,
    found: impl Iterator<Item = SocketAddr>,
    unit_addresses: &BTreeSet<IpAddr>,
) -> BTreeMap<SocketAddr, Proof> {
    let with_proof = |address: SocketAddr| {
        if own.contains(&address) && !unit_addresses.contains(&address.ip()) {
            (address, Proof::AnyAnswer)
        } else {
            (address, Proof::Certificate)
        }
    };
    own.iter().copied().chain(found).map(with_proof).collect()
}

/// Connects to all addresses in up to `PROBES` rounds, until one gives the required proof.
/// `is_machine` tells whether a connection shows the machine's certificate; `None` if it shows no
/// member's.
///
/// The limit is a number of rounds and not a deadline, so that a suspension of this process does
/// not make the machine look unreachable.
async fn probe_with<S, C, I>(
    mut addresses: BTreeMap<SocketAddr, Proof>,
    connect: impl Fn(SocketAddr) -> C,
    is_machine: impl Fn(S) -> I,
) -> Reachability
where
    C: Future<Output = io::Result<S>>,
    I: Future<Output = Option<bool>>,
{
    let mut result_without_proof = Reachability::Unreachable;
    let mut attempts = FuturesUnordered::new();
    for _ in 0..PROBES {
        for &address in addresses.keys() {
            let connecting = connect(address);
            attempts.push(async move { (address, connecting.await) });
        }
        let next_probe = Instant::now() + PROBE_INTERVAL;
        while let Ok(Some((address, attempt))) = timeout_at(next_probe, attempts.next()).await {
            let Some(&proof) = addresses.get(&address) else {
                continue;
            };
            let has_right_certificate = match attempt.map_err(|error| error.kind()) {
                Ok(stream) => timeout(CERTIFICATE_TIMEOUT, is_machine(stream))
                    .await
                    .ok()
                    .flatten(),
                Err(ErrorKind::ConnectionRefused) => None,
                Err(ErrorKind::HostUnreachable | ErrorKind::TimedOut) => continue,
                Err(_) => {
                    // the probe could not be sent to the machine's own address, so silence proves
                    // nothing
                    if proof == Proof::AnyAnswer {
                        result_without_proof = Reachability::Unknown;
                    }
                    continue;
                }
            };
            let counts = matches!(
                (has_right_certificate, proof),
                (Some(true), _) | (None, Proof::AnyAnswer)
            );
            if counts {
                return Reachability::Reachable;
            }
            // stop probing this address, and ignore the attempts that are still on their way to it
            addresses.remove(&address);
        }
        sleep_until(next_probe).await;
    }
    result_without_proof
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::pending;

    use super::Reachability::{Reachable, Unknown, Unreachable};
    use super::*;

    /// What a connection shows.
    #[derive(Debug, Clone, Copy)]
    enum Peer {
        Machine,
        OtherMember,
        Frozen,
    }

    type Outcome = Result<Peer, ErrorKind>;

    fn address(host: u8) -> SocketAddr {
        ([192, 0, 2, host], 7443).into()
    }

    /// Only the probe with this number has an outcome, after 400 ms.
    async fn with_outcome(proof: Proof, number: u32, outcome: Outcome) -> Reachability {
        let sent = Cell::new(0);
        let connect = |_| {
            let is_lost = sent.replace(sent.get() + 1) != number;
            async move {
                if is_lost {
                    pending::<()>().await;
                }
                tokio::time::sleep(Duration::from_millis(400)).await;
                Ok(outcome?)
            }
        };
        let is_machine = |peer| async move {
            match peer {
                Peer::Machine => Some(true),
                Peer::OtherMember => Some(false),
                Peer::Frozen => pending().await,
            }
        };
        probe_with([(address(1), proof)].into(), connect, is_machine).await
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_counts_only_if_it_can_be_from_the_machine() {
        for (outcome, at_own_address, elsewhere) in [
            (Ok(Peer::Machine), Reachable, Reachable),
            (Ok(Peer::OtherMember), Unreachable, Unreachable),
            (Ok(Peer::Frozen), Reachable, Unreachable),
            (Err(ErrorKind::ConnectionRefused), Reachable, Unreachable),
            // a problem of this machine says nothing about the other one
            (Err(ErrorKind::NetworkDown), Unknown, Unreachable),
        ] {
            let late = |proof| with_outcome(proof, PROBES - 2, outcome);
            assert_eq!(late(Proof::AnyAnswer).await, at_own_address, "{outcome:?}");
            assert_eq!(late(Proof::Certificate).await, elsewhere, "{outcome:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_machine_is_unreachable_after_all_probes_and_no_later() {
        for outcome in [Err(ErrorKind::HostUnreachable), Ok(Peer::OtherMember)] {
            let start = Instant::now();
            let reachability = with_outcome(Proof::AnyAnswer, 0, outcome).await;
            assert_eq!(reachability, Unreachable);
            assert_eq!(start.elapsed(), PROBE_INTERVAL * PROBES);
        }
    }

    #[test]
    fn announced_addresses_and_those_of_units_need_the_certificate() {
        let (own, found) = ([address(1), address(50)], [address(1), address(2)]);
        let of_units = [address(50).ip()].into();
        let expected = [
            (address(1), Proof::AnyAnswer),
            (address(2), Proof::Certificate),
            (address(50), Proof::Certificate),
        ];
        let proofs = required_proofs(&own.into(), found.into_iter(), &of_units);
        assert_eq!(proofs, expected.into());
    }
}
