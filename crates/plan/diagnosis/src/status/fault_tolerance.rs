//! Describes what the next failure of a machine would cost.
//!
//! The embedded store is writable while a majority of its voters is online. Other members have a
//! copy without a vote (standbys), or no copy at all (store clients).

use api_types::v2::naming::{Naming, list};
use api_types::v2::{ClusterStatus, Member};
use model::format_time_span;

use super::exceptions::exceptions;
use super::outage::consequences;
use super::reports::{is_on, writable_elsewhere};
use super::votes::Votes;

/// Says whether the cluster is writable, and which machines may fail. `name` returns what people call the
/// machine with an ID.
pub fn verdict(status: &ClusterStatus, name: impl Fn(&str) -> String) -> String {
    let name: Naming<'_> = &name;
    if !status.etcd_servers.is_empty() {
        return super::external_etcd::describe(status, name);
    }
    // First the three cases in which the cluster has gone on without this machine: with a new CA,
    // with new members, or after its removal. Each field says where the cluster is now.
    if !status.new_ca_at.is_empty() {
        return api_types::v2::missed_ca_replacement(&status.new_ca_at);
    }
    if !status.continues_at.is_empty() {
        return api_types::v2::missed_new_members(&status.continues_at);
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
        let consequence = describe_next_failure(status, &votes, name);
        format!("The cluster is writable. {consequence}")
    } else {
        describe_outage(status, &votes, name)
    };
    text.trim_end().to_owned()
}

fn describe_next_failure(status: &ClusterStatus, votes: &Votes<'_>, name: Naming<'_>) -> String {
    let members = &status.members;
    if votes.all() == 0 || !votes.is_complete {
        // the answering machine has not heard of all voters yet
        return String::new();
    }
    // a store client of which nothing is known counts as neither online nor missing
    let (online, missing): (Vec<&Member>, Vec<&Member>) = members
        .iter()
        .filter(|member| member.online.is_some() || !member.store_client)
        .partition(|member| member.online == Some(true));
    let spare = votes.spare(status);
    if spare == 0 {
        let reason = why_no_failure_is_tolerated(status, votes, &missing, name);
        return format!("No failure tolerated: {reason}");
    }
    let except = exceptions(status);
    if missing.is_empty() {
        return format!(
            "Any {spare} of {} machines may fail{except}.",
            members.len()
        );
    }
    format!(
        "Any {spare} of the {} machines that are online may fail{except}.",
        online.len()
    )
}

/// Names the machines that must not fail, and what would change that.
fn why_no_failure_is_tolerated(
    status: &ClusterStatus,
    votes: &Votes<'_>,
    missing: &[&Member],
    name: Naming<'_>,
) -> String {
    let necessary = ids(&votes.necessary(status), name);
    if status.members.len() == 1 {
        return format!("{necessary} has the only copy of the cluster's store. Add two machines.");
    }
    let must_stay = format!("{necessary} must stay online");
    if status.members.len() == 2 {
        return format!("{must_stay}. Add a third machine.");
    }
    if !votes.offline.is_empty() {
        return format!("{must_stay}. {}", remedy(status, &votes.offline, name));
    }
    if votes.all() > 1 {
        // all voters are online, so there is none to start; a broken link is reported separately
        return format!("{must_stay}.");
    }
    // there are enough members, but only one of them is a voter yet
    if missing.is_empty() {
        return format!("{must_stay} until the other machines have copied the cluster's store.");
    }
    format!("{must_stay}. {}", remedy(status, missing, name))
}

/// Selects the missing members that may be switched off. The others are known to run or to lack a
/// valid certificate, and are reported as problems of their own.
fn maybe_off<'a>(status: &ClusterStatus, missing: &[&'a Member]) -> Vec<&'a Member> {
    let is_silent = |member: &&Member| {
        let id = &member.machine_id;
        !member.behind && !is_on(status, id) && !status.is_left_out(id)
    };
    missing.iter().copied().filter(is_silent).collect()
}

/// What to do about members that are missing.
fn remedy(status: &ClusterStatus, missing: &[&Member], name: Naming<'_>) -> String {
    let off = maybe_off(status, missing);
    let (ids, reconnect) = (ids(&off, name), reconnect(status, &off, name));
    match off[..] {
        [] => String::new(),
        [_] => format!("Start {ids}, or remove it and add another machine. If {reconnect}"),
        _ => format!("Start {ids}, or remove them and add other machines. If {reconnect}"),
    }
}

fn describe_outage(status: &ClusterStatus, votes: &Votes<'_>, name: Naming<'_>) -> String {
    let (quorum, voters) = (votes.quorum(), votes.all());
    if status.members.iter().any(|member| member.leader) {
        return format!(
            "The cluster is not writable: {quorum} of {voters} voters must save each change. Running \
             units continue. {}",
            remedy(status, &votes.offline, name)
        );
    }
    let no_leader = match status.without_leader_seconds {
        0 => "no leader".to_owned(),
        seconds => format!("no leader for {}", format_time_span(seconds)),
    };
    let elsewhere = writable_elsewhere(status);
    if !elsewhere.is_empty() {
        return format!(
            "This machine has {no_leader}, but the cluster is writable on {}. This machine's addresses and \
             fenced units are down; its other units continue.",
            list(&elsewhere, name)
        );
    }
    let remedy = match &maybe_off(status, &votes.offline)[..] {
        _ if voters == 0 => String::new(),
        [] => format!("{quorum} of {voters} voters must be online."),
        off => format!(
            "{quorum} of {voters} voters must be online. {}",
            find_or_replace(status, off, name)
        ),
    };
    let consequences = consequences(status.down.as_ref());
    if is_from_client(status) {
        return format!(
            "The cluster is not writable through this machine: it has reached {no_leader}. If it is cut \
             off, the others continue without it; ask one of them. {consequences} {remedy}"
        );
    }
    format!("The cluster is not writable: {no_leader}. {consequences} {remedy}")
}

/// Whether the machine that reports has no copy of the store.
fn is_from_client(status: &ClusterStatus) -> bool {
    let is_this_client = |it: &Member| it.machine_id == status.machine_id && it.store_client;
    status.members.iter().any(is_this_client)
}

/// What to do about voters that do not answer.
fn find_or_replace(status: &ClusterStatus, offline: &[&Member], name: Naming<'_>) -> String {
    let (ids, reconnect) = (ids(offline, name), reconnect(status, offline, name));
    let recover = if is_from_client(status) {
        "run \"fleetctl cluster recover\" on a voter or standby; this machine has no copy of the store"
    } else {
        "run \"fleetctl cluster recover\""
    };
    match offline {
        [_] => format!(
            "{ids} does not answer at its last known address. Start it; if {reconnect} If it is lost for good, \
             {recover}."
        ),
        _ => format!(
            "{ids} do not answer at their last known addresses. Start them; if {reconnect} If they are lost for \
             good, {recover}."
        ),
    }
}

/// The end of a sentence about machines that are on, but have got new addresses.
fn reconnect(status: &ClusterStatus, missing: &[&Member], name: Naming<'_>) -> String {
    let (condition, addresses) = match missing {
        [_] => ("it is on and has a new address", "ADDRESS"),
        _ => ("they are on and have new addresses", "ADDRESS,ADDRESS"),
    };
    let machine = name(&status.machine_id);
    format!("{condition}, run \"fleetctl cluster join {addresses}\" on {machine}.")
}

fn ids(members: &[&Member], name: Naming<'_>) -> String {
    let ids: Vec<&str> = members.iter().map(|it| it.machine_id.as_str()).collect();
    list(&ids, name)
}

#[cfg(test)]
mod tests {
    use api_types::v2::{ClusterStatus, LeaseBound, Member, StoreRole};

    fn describe(status: &ClusterStatus) -> String {
        super::verdict(status, |id| id[..8].to_owned())
    }

    /// A cluster whose members are given as letters: `v`, `s` and `j` are a voter, a standby and a
    /// machine that joins, upper case means offline. `b` is a voter that does not keep up, `u` one of
    /// which nothing is known, `c` a client, and `-` a machine without a copy of the records. The first
    /// one answers.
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
            store_client: letter == 'c',
            ..Member::default()
        });
        describe(&ClusterStatus {
            machine_id: "11110000ffff".to_owned(),
            members: members.collect(),
            writable,
            without_leader_seconds: if writable { 0 } else { 90 },
            down: Some(LeaseBound::default()),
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
            (
                "vs",
                "No failure tolerated: 11110000 must stay online. Add a third machine.",
            ),
            (
                "vss",
                "No failure tolerated: 11110000 must stay online until the other machines have copied the cluster's store.",
            ),
            ("vvv", "Any 1 of 3 machines may fail."),
            ("vvvss", "Any 1 of 5 machines may fail."),
            ("vvvvv", "Any 2 of 5 machines may fail."),
            (
                "vvVs",
                "No failure tolerated: 11110000 and 22220000 must stay online. Start 33330000, or remove it and add another \
                 machine. If it is on and has a new address, run \"fleetctl cluster join ADDRESS\" on 11110000.",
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
                "No failure tolerated: 11110000 must stay online. Start 22220000 and 33330000, or remove them and add other \
                 machines. If they are on and have new addresses, run \"fleetctl cluster join \
                 ADDRESS,ADDRESS\" on 11110000.",
            ),
            (
                "vsS",
                "No failure tolerated: 11110000 must stay online. Start 33330000, or remove it and add another machine. If it \
                 is on and has a new address, run \"fleetctl cluster join ADDRESS\" on 11110000.",
            ),
            (
                "vj",
                "No failure tolerated: 11110000 must stay online. Add a third machine.",
            ),
            (
                "vvb",
                "No failure tolerated: 11110000 and 22220000 must stay online.",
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
             ADDRESS,ADDRESS\" on 11110000. If they are lost for good, run \"fleetctl cluster recover\"."
        );
    }

    #[test]
    fn a_client_is_not_told_to_recover_from_its_copy() {
        let text = cluster("cvVV", false);
        let remedy = "recover\" on a voter or standby; this machine has no copy of the store.";
        assert!(text.ends_with(remedy), "{text}");
        let knowledge = "through this machine: it has reached no leader for 1min 30s.";
        assert!(text.contains(knowledge), "{text}");
    }

    #[test]
    fn an_outage_names_what_is_down() {
        let down = LeaseBound {
            addresses: vec!["10.0.0.50".to_owned()],
            fenced_units: (1..=12).map(|number| format!("db@{number}")).collect(),
        };
        let status = ClusterStatus {
            down: Some(down),
            ..ClusterStatus::default()
        };
        assert_eq!(
            describe(&status),
            "The cluster is not writable: no leader. Addresses that are down without a leader: \
             10.0.0.50. Fenced units that are down without a leader: db@1, db@2, db@3, db@4, db@5, \
             db@6, db@7, db@8, db@9, db@10 and 2 more. Other running units continue."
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
