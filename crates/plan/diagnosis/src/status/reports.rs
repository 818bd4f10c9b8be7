//! Lists all faults of a cluster: those that the [reports](MemberReport) of the members show, which need no
//! store, and those from the records.

use std::collections::BTreeMap;

use api_types::v2::describe_missing_copies;
use api_types::v2::naming::{Naming, list};
use api_types::v2::{
    ClusterStatus, DiskState, Link, LinkState, Member, MemberReport, Problem, ProblemKind,
};
use model::format_time_span;

/// The difference between two clocks from which on it is a problem.
const MAX_CLOCK_DIFFERENCE_MILLIS: u64 = 2_000;

/// Adds the reports to `status`, and lists its problems. A member whose disk has failed then counts
/// as offline, and so does the answering machine if it is cut off from the others.
pub fn add_reports(status: &mut ClusterStatus, reports: Vec<MemberReport>) {
    status.reports = reports;
    let is_cut_off = !writable_elsewhere(status).is_empty();
    for member in &mut status.members {
        let mut reports = status.reports.iter();
        let report = reports.find(|report| report.machine_id == member.machine_id);
        if let Some(DiskState::Failed { .. }) = report.and_then(|it| it.disk.as_ref()) {
            (member.online, member.behind) = (Some(false), true);
        }
        if is_cut_off && member.machine_id == status.machine_id {
            member.online = Some(false);
        }
    }
    add_store_problems(status);
    let faults = faults(status, |id| id.chars().take(8).collect());
    let messages = faults.into_iter().map(|fault| fault.message);
    // leave out the problems of etcd, which clients read from a field of their own
    status.problems = messages
        .filter(|message| !status.etcd_problems.contains(message))
        .collect();
}

/// Replaces the recorded store problem of each machine by the one in its report: a machine for
/// which the store fails cannot update its record. Adds none if the whole cluster is not writable,
/// because the summary from `fault_tolerance::verdict` says that.
fn add_store_problems(status: &mut ClusterStatus) {
    for report in &status.reports {
        if let Some(store) = &report.store {
            let problem = Problem::of_store(&report.machine_id, &store.reason);
            status.diagnosis.retain(|known| known.key != problem.key);
            if store.is_false() && status.writable {
                status.diagnosis.insert(0, problem);
            }
        }
    }
}

/// Returns everything that an operator must attend to. `name` returns what people call the machine
/// with an ID.
pub fn faults(status: &ClusterStatus, name: impl Fn(&str) -> String) -> Vec<Problem> {
    if !status.new_ca_at.is_empty() {
        // this machine has missed a replacement of the CA, so all faults that it sees follow from
        // its refused certificate
        return Vec::new();
    }
    let front = status.front.iter().flat_map(|front| front.problems(&name));
    let mut data = Vec::from_iter(describe_missing_copies(&status.missing_copies, &name));
    data.extend(
        status
            .volumes_at_risk
            .iter()
            .flat_map(|volume| volume.problems.clone()),
    );
    let reported = [
        (ProblemKind::Store, status.etcd_problems.clone()),
        (ProblemKind::Cluster, member_problems(status, &name)),
        (ProblemKind::Front, front.collect()),
        (ProblemKind::Data, data),
    ];
    let reported = reported
        .into_iter()
        .flat_map(|(kind, messages)| messages.into_iter().map(move |message| kind.fault(message)));
    reported
        .chain(
            status
                .diagnosis
                .iter()
                .filter(|problem| problem.is_fault())
                .cloned(),
        )
        .collect()
}

/// Describes what is wrong with certificates, disks, links and clocks.
fn member_problems(status: &ClusterStatus, name: Naming<'_>) -> Vec<String> {
    let mut problems = Vec::from_iter(status.describe_ca_replacement(name));
    problems.extend(status.describe_users_without_certificate());
    let members = status.members.iter();
    for member in members.filter(|member| !status.is_left_out(&member.machine_id)) {
        problems.extend(disk_problem(status, member, name));
        problems.extend(link_problems(status, member, name));
    }
    problems.extend(status.reports.iter().filter_map(|report| {
        let (machine, error) = (name(&report.machine_id), report.backup_error.as_ref()?);
        Some(format!(
            "The automatic backup on {machine} has failed: {error}."
        ))
    }));
    if let Some(network) = &status.network {
        problems.extend(network.problems(None, name));
        problems.extend(network.describe_only_relay(name));
    }
    problems.extend(
        status
            .alarm_failure
            .iter()
            .map(|it| format!("Alarms do not arrive: {it}.")),
    );
    problems.extend(clock_problems(status, name));
    problems
}

/// The members that accept writes while the answering machine has no leader.
pub(super) fn writable_elsewhere(status: &ClusterStatus) -> Vec<&str> {
    if status.writable || status.members.iter().any(|member| member.leader) {
        return Vec::new();
    }
    let others = status.reports.iter();
    let others = others.filter(|it| it.writable && it.machine_id != status.machine_id);
    others.map(|report| report.machine_id.as_str()).collect()
}

/// Whether the reports show that a machine is switched on.
pub(super) fn is_on(status: &ClusterStatus, id: &str) -> bool {
    let accepts = |(_, link): (_, &Link)| {
        use LinkState::{LargePacketsLost, NoAnswer};
        matches!(link.state, NoAnswer | LargePacketsLost)
    };
    runs_fleetd(status, id) || links_to(status, id).any(accepts)
}

/// Whether the network keeps two running members from connecting, in one direction or both.
pub(super) fn are_divided(status: &ClusterStatus, a: &str, b: &str) -> bool {
    let fails = |from: &str, to: &str| {
        use LinkState::{LargePacketsLost, Refused, Unreachable};
        links_to(status, to).any(|(reporter, link)| {
            reporter == from
                && match link.state {
                    Unreachable | Refused => runs_fleetd(status, to),
                    LargePacketsLost => true,
                    _ => false,
                }
        })
    };
    fails(a, b) || fails(b, a)
}

fn runs_fleetd(status: &ClusterStatus, id: &str) -> bool {
    let mut links = links_to(status, id);
    report_of(status, id).is_some() || links.any(|(_, it)| it.heard || it.state == LinkState::Works)
}

fn report_of<'a>(status: &'a ClusterStatus, id: &str) -> Option<&'a MemberReport> {
    status.reports.iter().find(|report| report.machine_id == id)
}

/// The tested links to a member, each with the machine that reports it.
fn links_to<'a>(
    status: &'a ClusterStatus,
    id: &'a str,
) -> impl Iterator<Item = (&'a str, &'a Link)> {
    status.reports.iter().filter_map(move |report| {
        let link = report.links.iter().find(|link| link.machine_id == id)?;
        Some((report.machine_id.as_str(), link))
    })
}

fn disk_problem(status: &ClusterStatus, member: &Member, name: Naming<'_>) -> Option<String> {
    let machine = name(&member.machine_id);
    let report = report_of(status, &member.machine_id);
    match report.and_then(|report| report.disk.as_ref()) {
        Some(DiskState::Pending { seconds }) => Some(format!(
            "The disk of {machine} has not finished a write for {}.",
            format_time_span(*seconds)
        )),
        Some(DiskState::Failed { error }) => Some(format!(
            "The disk of {machine} takes no writes: {error}. The machine returns when it does."
        )),
        _ if member.behind => Some(format!(
            "The store of {machine} does not keep up: see \"journalctl -u fleet\" there."
        )),
        _ => None,
    }
}

/// Describes the failed links to `member`, with one message for each kind of failure. If m1 and m2
/// cannot connect to it but m3 can, one message names all three.
fn link_problems(status: &ClusterStatus, member: &Member, name: Naming<'_>) -> Vec<String> {
    let mut by_state: BTreeMap<&LinkState, Vec<&str>> = BTreeMap::new();
    for (reporter, link) in links_to(status, &member.machine_id) {
        by_state.entry(&link.state).or_default().push(reporter);
    }
    let (machine, address) = (name(&member.machine_id), &member.address);
    let runs = runs_fleetd(status, &member.machine_id);
    let contrast = match by_state.get(&LinkState::Works) {
        Some(others) => format!(
            ", but {} can: check the network and the firewalls between them",
            list(others, name)
        ),
        None if runs => ", although it runs: check that its firewall allows this port".to_owned(),
        None => String::new(),
    };
    let describe = |(state, reporters): (&&LinkState, &Vec<&str>)| {
        let from = list(reporters, name);
        Some(match state {
            LinkState::Works | LinkState::Unknown => return None,
            // it is listed as offline, and nothing more is known
            LinkState::Unreachable if !runs && member.online != Some(true) => return None,
            LinkState::Refused if !runs => format!(
                "{machine} refuses connections to {address}: fleetd does not run there, or a \
                 firewall rejects them."
            ),
            LinkState::Unreachable | LinkState::Refused => {
                format!("{from} cannot connect to {machine} at {address}{contrast}.")
            }
            LinkState::NoAnswer => format!(
                "{machine} accepts connections from {from}, but its fleetd does not answer in time."
            ),
            LinkState::LargePacketsLost => format!(
                "Small packets from {from} reach {machine} and return, but large ones get lost: \
                 check the MTU of the network between them."
            ),
            LinkState::Failed { error } => {
                format!("{from} cannot connect to {machine} at {address}: {error}.")
            }
        })
    };
    by_state.iter().filter_map(describe).collect()
}

/// Compares each clock with the median one.
fn clock_problems(status: &ClusterStatus, name: Naming<'_>) -> Vec<String> {
    let mut reports: Vec<&MemberReport> = status.reports.iter().collect();
    reports.sort_by_key(|report| report.clock_ahead_millis);
    let Some(median) = reports.get(reports.len() / 2) else {
        return Vec::new();
    };
    let describe = |report: &&MemberReport| {
        let millis = report
            .clock_ahead_millis
            .abs_diff(median.clock_ahead_millis);
        let is_ahead = report.clock_ahead_millis > median.clock_ahead_millis;
        (millis >= MAX_CLOCK_DIFFERENCE_MILLIS).then(|| {
            format!(
                "The clock of {} is {} {} that of {}: check \"timedatectl\" on both.",
                name(&report.machine_id),
                format_time_span(millis.saturating_add(500) / 1000),
                if is_ahead { "ahead of" } else { "behind" },
                name(&median.machine_id)
            )
        })
    };
    reports.iter().filter_map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use api_types::v2::StoreRole;

    /// The report of a machine. Each letter is its link to m1, m2 and m3: `+` works, `u` is
    /// unreachable, `h` is unreachable but heard, `r` refused, `n` has no answer, `l` loses large
    /// packets.
    fn report(id: &str, links: &str) -> MemberReport {
        let link = |(letter, number): (char, u8)| {
            let state = match letter {
                '+' => LinkState::Works,
                'u' | 'h' => LinkState::Unreachable,
                'r' => LinkState::Refused,
                'n' => LinkState::NoAnswer,
                'l' => LinkState::LargePacketsLost,
                _ => return None,
            };
            Some(Link {
                machine_id: format!("m{number}"),
                state,
                heard: letter == 'h',
            })
        };
        MemberReport {
            machine_id: id.to_owned(),
            writable: id != "m2",
            links: links.chars().zip(1..).filter_map(link).collect(),
            ..MemberReport::default()
        }
    }

    /// What the machine of the first report says. m3 leads, and m2 has no leader unless it is online.
    fn status<const N: usize>(is_online: bool, reports: [MemberReport; N]) -> Vec<String> {
        let machine_id = reports[0].machine_id.clone();
        let writable = is_online || machine_id != "m2";
        let member = |number: u8| Member {
            machine_id: format!("m{number}"),
            address: format!("10.0.0.{number}:7443"),
            store_role: Some(StoreRole::Voter),
            leader: writable && number == 3,
            online: Some(is_online || (number == 2) != writable),
            ..Member::default()
        };
        let mut status = ClusterStatus {
            machine_id,
            members: (1..=3).map(member).collect(),
            writable,
            ..ClusterStatus::default()
        };
        add_reports(&mut status, reports.into());
        let json = serde_json::to_string(&status).expect("JSON");
        assert_eq!(serde_json::from_str(&json).ok(), Some(status.clone()));
        [
            vec![crate::status::verdict(&status, str::to_owned)],
            status.problems,
        ]
        .concat()
    }

    const WITHOUT_M2: &str =
        "The cluster is writable. No failure tolerated: m1 and m3 must stay online.";

    #[test]
    fn a_machine_that_is_off_gets_no_diagnosis() {
        let lines = status(false, [report("m1", ".u+"), report("m3", "+u.")]);
        assert!(
            lines.len() == 1 && lines[0].contains("Start m2"),
            "{lines:?}"
        );
    }

    #[test]
    fn a_broken_link_is_named_and_makes_the_third_voter_necessary() {
        assert_eq!(
            status(true, [report("m1", ".u+"), report("m3", "++.")]),
            [
                "The cluster is writable. No failure tolerated: m3 must stay online.",
                "m1 cannot connect to m2 at 10.0.0.2:7443, but m3 can: check the network and the \
                 firewalls between them."
            ]
        );
    }

    #[test]
    fn a_blocked_port_is_named_on_both_sides() {
        let blocked = "m1 and m3 cannot connect to m2 at 10.0.0.2:7443, although it runs: check that \
                       its firewall allows this port.";
        let (m1, m3) = (report("m1", ".h+"), report("m3", "+u."));
        assert_eq!(
            status(false, [m1.clone(), m3.clone()]),
            [WITHOUT_M2, blocked]
        );
        assert_eq!(
            status(false, [report("m2", "+.+"), m1, m3]),
            [
                "This machine has no leader, but the cluster is writable on m1 and m3. This \
                 machine's addresses and fenced units are down; its other units continue.",
                blocked
            ]
        );
    }

    #[test]
    fn machines_behind_an_mtu_hole_are_neither_started_nor_given_up() {
        let lines = status(false, [report("m1", ".l+"), report("m3", "+l.")]);
        assert_eq!(lines[0], WITHOUT_M2);
        assert!(lines[1].starts_with("Small packets from m1 and m3 reach m2"));
        let lines = status(false, [report("m2", "l.l")]);
        assert!(
            lines[0].ends_with("2 of 3 voters must be online."),
            "{lines:?}"
        );
        assert!(lines[1].contains("MTU") && lines[2].contains("MTU"));
    }

    #[test]
    fn a_fleetd_that_is_stopped_or_frozen_is_not_taken_for_the_network() {
        let problem = |links| status(false, [report("m1", links)]).remove(1);
        assert!(problem(".r+").contains("fleetd does not run there"));
        assert!(problem(".n+").contains("its fleetd does not answer in time"));
    }

    #[test]
    fn disks_and_clocks_are_reported_by_their_machines() {
        let m1 = MemberReport {
            disk: Some(DiskState::Pending { seconds: 2 }),
            ..report("m1", "")
        };
        let error = "No space left on device".to_owned();
        let m2 = MemberReport {
            disk: Some(DiskState::Failed { error }),
            clock_ahead_millis: 299_900,
            ..report("m2", "")
        };
        let m3 = MemberReport {
            clock_ahead_millis: 300_000,
            ..report("m3", "")
        };
        assert_eq!(
            status(true, [m1, m2, m3]),
            [
                WITHOUT_M2,
                "The disk of m1 has not finished a write for 2s.",
                "The disk of m2 takes no writes: No space left on device. The machine returns when \
                 it does.",
                "The clock of m1 is 5min behind that of m2: check \"timedatectl\" on both."
            ]
        );
    }

    #[test]
    fn states_of_later_releases_are_accepted() {
        let json = r#"{"disk":{"state":"x","y":1},"links":[{"machineID":"m2","state":"x","y":1}]}"#;
        let report: MemberReport = serde_json::from_str(json).expect("a report");
        assert_eq!(report.disk, Some(DiskState::Unknown));
        assert_eq!(report.links[0].state, LinkState::Unknown);
    }
}
