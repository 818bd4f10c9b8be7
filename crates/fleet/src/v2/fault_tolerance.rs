//! Describes what the next failure of a machine would cost.

use super::{ClusterStatus, Member, StoreRole};
use crate::format_time_span;
use crate::text::names;

/// Returns what people call the machine with an ID.
type Naming<'a> = &'a dyn Fn(&str) -> String;

impl ClusterStatus {
    /// How many machines may fail at the same time, whichever they are, while the cluster stays writable.
    /// `None` with an external etcd, and until the answering machine has heard of all voters.
    pub fn tolerated_failures(&self) -> Option<usize> {
        let votes = Votes::count(&self.members);
        let spare = if self.writable { votes.spare() } else { 0 };
        (votes.all() > 0 && votes.is_complete).then_some(spare)
    }

    /// Whether the cluster cannot elect a leader, because too many voters do not answer.
    pub fn lacks_voters(&self) -> bool {
        let votes = Votes::count(&self.members);
        let offline = votes.offline.iter().filter(|it| it.online == Some(false));
        !self.writable && offline.count() * 2 >= votes.all().max(1)
    }

    /// Says whether the cluster is writable, and which machines may fail. `name` returns what people
    /// call the machine with an ID.
    pub fn describe(&self, name: impl Fn(&str) -> String) -> String {
        describe(self, &name)
    }
}

fn describe(status: &ClusterStatus, name: Naming<'_>) -> String {
    if !status.etcd_servers.is_empty() {
        return describe_external_etcd(status);
    }
    if !status.removed_by.is_empty() {
        return format!(
            "This machine was removed from the cluster, which continues at {}. No units start here; those that \
             run continue. To return, run \"fleetctl cluster token\" there, and the printed command here.",
            status.removed_by
        );
    }
    let votes = Votes::count(&status.members);
    let text = if status.writable {
        let consequence = describe_next_failure(&votes, &status.members, name);
        format!("The cluster is writable. {consequence}")
    } else {
        describe_outage(status, &votes, name)
    };
    text.trim_end().to_owned()
}

/// The members that vote.
struct Votes<'a> {
    /// Those that take part in decisions.
    online: Vec<&'a Member>,
    offline: Vec<&'a Member>,
    is_complete: bool,
}

impl<'a> Votes<'a> {
    fn count(members: &'a [Member]) -> Self {
        let voters = members
            .iter()
            .filter(|member| member.store_role == Some(StoreRole::Voter));
        let is_complete = voters.clone().all(|member| member.online.is_some());
        let (online, offline) = voters.partition(|member| member.online == Some(true));
        Votes {
            online,
            offline,
            is_complete,
        }
    }

    fn all(&self) -> usize {
        self.online.len() + self.offline.len()
    }

    /// How many voters must be online.
    fn quorum(&self) -> usize {
        self.all() / 2 + 1
    }

    /// How many machines may fail at the same time, whichever they are.
    fn spare(&self) -> usize {
        self.online.len().saturating_sub(self.quorum())
    }
}

fn describe_next_failure(votes: &Votes<'_>, members: &[Member], name: Naming<'_>) -> String {
    if votes.all() == 0 || !votes.is_complete {
        // the answering machine has not heard of all voters yet
        return String::new();
    }
    let (online, missing): (Vec<&Member>, Vec<&Member>) = members
        .iter()
        .partition(|member| member.online == Some(true));
    let necessary = ids(&votes.online, name);
    match (votes.spare(), members.len()) {
        (0, 1) => format!(
            "No failure tolerated: {necessary} has the only copy of the cluster's store. Add two machines."
        ),
        (0, 2) => format!("No failure tolerated: {necessary}. Add a third machine."),
        (0, _) if !votes.offline.is_empty() => {
            format!(
                "No failure tolerated: {necessary}. {}",
                remedy(&votes.offline, name)
            )
        }
        (0, _) if missing.is_empty() => format!(
            "No failure tolerated: {necessary}, until the other machines have copied the cluster's store."
        ),
        (0, _) => format!(
            "No failure tolerated: {necessary}. {}",
            remedy(&missing, name)
        ),
        (spare, all) if missing.is_empty() => format!("Any {spare} of {all} machines may fail."),
        (spare, _) => format!(
            "Any {spare} of the {} machines that are online may fail.",
            online.len()
        ),
    }
}

/// What to do about members that are missing.
fn remedy(missing: &[&Member], name: Naming<'_>) -> String {
    let (behind, off): (Vec<&Member>, Vec<&Member>) =
        missing.iter().partition(|member| member.behind);
    let mut remedies = Vec::new();
    match off[..] {
        [] => {}
        [_] => remedies.push(format!(
            "Start {}, or remove it and add another machine. If {}",
            ids(&off, name),
            reconnect(&off)
        )),
        _ => remedies.push(format!(
            "Start {}, or remove them and add other machines. If {}",
            ids(&off, name),
            reconnect(&off)
        )),
    }
    if !behind.is_empty() {
        remedies.push(format!(
            "The store of {} does not keep up: free space on its disk, or see \"journalctl -u fleet\" there.",
            ids(&behind, name)
        ));
    }
    remedies.join(" ")
}

fn describe_external_etcd(status: &ClusterStatus) -> String {
    let servers = status.etcd_servers.join(", ");
    if status.writable {
        format!(
            "The cluster's store is etcd at {servers}. The cluster is writable; any machine may fail."
        )
    } else {
        format!(
            "The cluster is not writable: etcd at {servers} does not respond. Running units continue."
        )
    }
}

fn describe_outage(status: &ClusterStatus, votes: &Votes<'_>, name: Naming<'_>) -> String {
    let (quorum, voters) = (votes.quorum(), votes.all());
    let since = match status.without_leader_seconds {
        0 => "no leader".to_owned(),
        seconds => format!("no leader for {}", format_time_span(seconds)),
    };
    let remedy = match &votes.offline[..] {
        _ if voters == 0 => String::new(),
        [] => format!(
            "{quorum} of {voters} voters must be online. If they are, and this lasts, this machine was removed: \
             run \"fleetctl cluster join\" here."
        ),
        offline => format!(
            "{quorum} of {voters} voters must be online. {}",
            find_or_replace(offline, name)
        ),
    };
    format!("The cluster is not writable: {since}. Running units continue. {remedy}")
}

/// What to do about voters that do not answer.
fn find_or_replace(offline: &[&Member], name: Naming<'_>) -> String {
    let (ids, reconnect) = (ids(offline, name), reconnect(offline));
    match offline {
        [_] => format!(
            "{ids} does not answer at its last known address. Start it; if {reconnect} If it is lost for good, run \
             \"fleetctl cluster recover\"."
        ),
        _ => format!(
            "{ids} do not answer at their last known addresses. Start them; if {reconnect} If they are lost for \
             good, run \"fleetctl cluster recover\"."
        ),
    }
}

/// The end of a sentence about machines that are on, but have got new addresses.
fn reconnect(missing: &[&Member]) -> &'static str {
    match missing {
        [_] => "it is on and has a new address, run \"fleetctl cluster join ADDRESS\" here.",
        _ => {
            "they are on and have new addresses, run \"fleetctl cluster join ADDRESS,ADDRESS\" here."
        }
    }
}

fn ids(members: &[&Member], name: Naming<'_>) -> String {
    let short: Vec<String> = members
        .iter()
        .map(|member| name(&member.machine_id))
        .collect();
    names(&short.iter().map(String::as_str).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::{ClusterStatus, Member, StoreRole};

    fn describe(status: &ClusterStatus) -> String {
        status.describe(|id| id[..8].to_owned())
    }

    /// A cluster whose members are given as letters: `v`, `s` and `j` are a voter, a standby and a
    /// machine that joins, upper case means offline. `b` is a voter that does not keep up, `u` one of
    /// which nothing is known, and `-` a machine without a copy of the records.
    fn cluster(members: &str, writable: bool) -> String {
        let members = members.chars().zip(1..).map(|(letter, number)| Member {
            machine_id: format!("{number}{number}{number}{number}0000ffff"),
            store_role: match letter.to_ascii_lowercase() {
                'v' | 'b' | 'u' => Some(StoreRole::Voter),
                's' => Some(StoreRole::Standby),
                'j' => Some(StoreRole::Joining),
                _ => None,
            },
            online: match letter {
                'u' | '-' => None,
                _ => Some(letter.is_ascii_lowercase() && letter != 'b'),
            },
            behind: letter == 'b',
            ..Member::default()
        });
        describe(&ClusterStatus {
            members: members.collect(),
            writable,
            without_leader_seconds: if writable { 0 } else { 90 },
            ..ClusterStatus::default()
        })
    }

    #[test]
    fn machines_that_may_fail() {
        for (members, expected) in [
            (
                "v",
                "No failure tolerated: 11110000 has the only copy of the cluster's store. Add two machines.",
            ),
            ("vs", "No failure tolerated: 11110000. Add a third machine."),
            (
                "vss",
                "No failure tolerated: 11110000, until the other machines have copied the cluster's store.",
            ),
            ("vvv", "Any 1 of 3 machines may fail."),
            ("vvvss", "Any 1 of 5 machines may fail."),
            ("vvvvv", "Any 2 of 5 machines may fail."),
            (
                "vvVs",
                "No failure tolerated: 11110000 and 22220000. Start 33330000, or remove it and add another \
                 machine. If it is on and has a new address, run \"fleetctl cluster join ADDRESS\" here.",
            ),
            ("vvvS", "Any 1 of the 3 machines that are online may fail."),
            (
                "vvvSSSS",
                "Any 1 of the 3 machines that are online may fail.",
            ),
            (
                "vvv----",
                "Any 1 of the 3 machines that are online may fail.",
            ),
            ("vvvvV", "Any 1 of the 4 machines that are online may fail."),
            (
                "v--",
                "No failure tolerated: 11110000. Start 22220000 and 33330000, or remove them and add other \
                 machines. If they are on and have new addresses, run \"fleetctl cluster join \
                 ADDRESS,ADDRESS\" here.",
            ),
            (
                "vsS",
                "No failure tolerated: 11110000. Start 33330000, or remove it and add another machine. If it \
                 is on and has a new address, run \"fleetctl cluster join ADDRESS\" here.",
            ),
            ("vj", "No failure tolerated: 11110000. Add a third machine."),
            (
                "vvb",
                "No failure tolerated: 11110000 and 22220000. The \
                 store of 33330000 does not keep up: free space on its disk, or see \"journalctl -u fleet\" \
                 there.",
            ),
            ("vuu", ""),
        ] {
            let text = format!("The cluster is writable. {expected}");
            assert_eq!(cluster(members, true), text.trim_end(), "{members}");
        }
    }

    #[test]
    fn a_cluster_without_a_leader() {
        assert_eq!(
            cluster("vVV", false),
            "The cluster is not writable: no leader for 1min 30s. Running units continue. 2 of 3 \
             voters must be online. 22220000 and 33330000 do not answer at their last known addresses. \
             Start them; if they are on and have new addresses, run \"fleetctl cluster join \
             ADDRESS,ADDRESS\" here. If they are lost for good, run \"fleetctl cluster recover\"."
        );
    }

    #[test]
    fn a_machine_that_does_not_know_the_voters() {
        assert_eq!(cluster("", true), "The cluster is writable.");
        assert_eq!(
            cluster("s", false),
            "The cluster is not writable: no leader for 1min 30s. Running units continue."
        );
    }

    #[test]
    fn a_machine_that_was_removed_while_it_was_off() {
        let status = ClusterStatus {
            removed_by: "10.0.0.1:7443".to_owned(),
            ..ClusterStatus::default()
        };
        let text = describe(&status);
        assert!(
            text.contains("removed from the cluster, which continues at 10.0.0.1:7443"),
            "{text}"
        );
    }

    #[test]
    fn an_external_etcd() {
        let status = ClusterStatus {
            etcd_servers: vec!["http://a:2379".to_owned()],
            writable: true,
            ..ClusterStatus::default()
        };
        assert_eq!(
            describe(&status),
            "The cluster's store is etcd at http://a:2379. The cluster is writable; any machine may fail."
        );
    }
}
