//! Finds a better leader when the link between the leader and a member is broken.
//!
//! raft keeps a leader that reaches most voters, and a member without a link to it would lose its
//! leases. When a member misses heartbeats, the leader therefore lets the other voters test their
//! links to it. It hands over to a voter that reaches this member and all that the leader reaches.
//! Nothing is tested while all members answer.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// A link has failed after this time without an answer, which is three heartbeats or tests.
const MISSED_AFTER: Duration = Duration::from_millis(600);
/// A connection works again at most this long after its network does.
const MAX_RECONNECT: Duration = Duration::from_secs(10);
/// The links to a member that has long been missed are tested in one of this many rounds.
const RARE_ROUNDS: u64 = 10;
/// A member that has handed over and leads again stays for this time. Each new leader renews all
/// leases, so a link that fails only under the leader's load must not move the lead all the time.
const STAY: Duration = Duration::from_secs(30);

/// What the leader knows without tests.
pub(crate) struct View {
    pub(crate) now: Instant,
    /// When each other member last answered, or else when the leadership began.
    pub(crate) answers: BTreeMap<u64, Instant>,
    /// The voters that could lead.
    pub(crate) successors: Vec<u64>,
}

/// A link that a voter is to test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Test {
    pub(crate) voter: u64,
    pub(crate) member: u64,
    /// Whether to use large packets: the leader may miss the member because they get lost.
    pub(crate) is_large: bool,
}

/// The results of the tests.
#[derive(Debug, Default)]
pub(crate) struct Links {
    /// By voter and member.
    working: BTreeMap<(u64, u64), Period>,
    rounds: u64,
    /// When this member last chose a better leader.
    handed_over: Option<Instant>,
    /// No handover happens before this time. It is set only when the member leads again, so a
    /// failed handover can be repeated sooner.
    stays_until: Option<Instant>,
}

/// The first and the last of a series of successful tests.
#[derive(Debug, Clone, Copy)]
struct Period {
    first: Instant,
    last: Instant,
}

impl View {
    fn misses(&self, member: u64) -> bool {
        let answered = self.answers.get(&member);
        answered.is_none_or(|answered| self.now > *answered + MISSED_AFTER)
    }

    fn missed(&self) -> impl Iterator<Item = (u64, Instant)> {
        let answers = self.answers.iter().map(|(member, at)| (*member, *at));
        answers.filter(|(member, _)| self.misses(*member))
    }

    fn reached(&self) -> impl Iterator<Item = u64> {
        let members = self.answers.keys().copied();
        members.filter(|member| !self.misses(*member))
    }

    fn reached_successors(&self) -> impl Iterator<Item = u64> {
        let voters = self.successors.iter().copied();
        voters.filter(|voter| !self.misses(*voter))
    }
}

impl Links {
    /// Forgets the tests of an earlier leadership.
    pub(crate) fn begin_leadership(&mut self) {
        self.working.clear();
        self.stays_until = self.handed_over.map(|at| at + STAY);
    }

    /// Notes a successful test.
    pub(crate) fn note(&mut self, voter: u64, member: u64, now: Instant) {
        let first = self.period(voter, member, now).map_or(now, |it| it.first);
        let period = Period { first, last: now };
        self.working.insert((voter, member), period);
    }

    /// The tests of the next round. There is one round for each heartbeat.
    pub(crate) fn next_tests(&mut self, view: &View) -> Vec<Test> {
        self.rounds += 1;
        let mut tests = Vec::new();
        for voter in view.reached_successors() {
            let test = |member, is_large| Test {
                voter,
                member,
                is_large,
            };
            // Test the voter's links to the missed members. Its other links matter only if it
            // reaches a missed member.
            let mut is_promising = false;
            for (member, answered) in view.missed() {
                let is_reached = self.period(voter, member, view.now).is_some();
                let is_recent = view.now < answered + MAX_RECONNECT;
                if is_reached || is_recent || self.rounds.is_multiple_of(RARE_ROUNDS) {
                    tests.push(test(member, true));
                }
                is_promising |= is_reached;
            }
            if is_promising {
                let others = view.reached().filter(|member| *member != voter);
                tests.extend(others.map(|member| test(member, false)));
            }
        }
        tests
    }

    /// The voter to hand over to. If that fails, new tests must find it again.
    pub(crate) fn take_better_leader(&mut self, view: &View) -> Option<u64> {
        if self.stays_until.is_some_and(|until| view.now < until) {
            return None;
        }
        let gains = view
            .reached_successors()
            .map(|voter| (self.regained(voter, view), voter));
        let (_, voter) = gains
            .filter(|(regained, voter)| *regained > 0 && self.loses_none(*voter, view))
            .max()?;
        self.working.clear();
        self.handed_over = Some(view.now);
        Some(voter)
    }

    /// The number of missed members that a voter reaches.
    ///
    /// After an outage, one connection recovers before another, by up to the length of the outage:
    /// TCP doubles its pauses. The voter must therefore have reached a member for that long, up to
    /// `MAX_RECONNECT`. If m3 last answered the leader at 0 s, and the voter reaches m3 from 4 s
    /// on, m3 counts from 8 s on.
    fn regained(&self, voter: u64, view: &View) -> usize {
        let is_regained = |(member, answered): &(u64, Instant)| {
            self.period(voter, *member, view.now).is_some_and(|period| {
                let since = period.first.max(*answered + MISSED_AFTER);
                let outage = since - *answered;
                period.last >= since + outage.min(MAX_RECONNECT)
            })
        };
        view.missed().filter(is_regained).count()
    }

    /// Whether a voter reaches all members that the leader reaches.
    fn loses_none(&self, voter: u64, view: &View) -> bool {
        view.reached()
            .all(|member| member == voter || self.period(voter, member, view.now).is_some())
    }

    /// Since when a link works; `None` if the latest tests have failed.
    fn period(&self, voter: u64, member: u64, now: Instant) -> Option<Period> {
        let period = self.working.get(&(voter, member)).copied();
        period.filter(|period| now <= period.last + MISSED_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND: Duration = Duration::from_millis(200);

    /// Member 1 leads, 2 and 3 vote, and 4 is a standby.
    struct Leader {
        links: Links,
        view: View,
        tests: usize,
    }

    impl Leader {
        fn new() -> Self {
            let now = Instant::now();
            let view = View {
                now,
                answers: [2, 3, 4].map(|member| (member, now)).into(),
                successors: vec![2, 3],
            };
            Self {
                links: Links::default(),
                view,
                tests: 0,
            }
        }

        /// Runs with these links broken. Returns the better leader, and after how many rounds.
        fn run(&mut self, rounds: u32, broken: &[(u64, u64)]) -> Option<(u64, u32)> {
            let works = |a, b| !broken.contains(&(a, b)) && !broken.contains(&(b, a));
            (1..=rounds).find_map(|round| {
                self.view.now += ROUND;
                let now = self.view.now;
                let answering = [2, 3, 4].into_iter().filter(|member| works(1, *member));
                self.view.answers.extend(answering.map(|it| (it, now)));
                for test in self.links.next_tests(&self.view) {
                    self.tests += 1;
                    if works(test.voter, test.member) {
                        self.links.note(test.voter, test.member, now);
                    }
                }
                Some((self.links.take_better_leader(&self.view)?, round))
            })
        }
    }

    #[test]
    fn nothing_is_tested_while_all_members_answer() {
        let mut leader = Leader::new();
        assert_eq!(leader.run(100, &[(2, 3)]), None);
        assert_eq!(leader.tests, 0);
    }

    #[test]
    fn the_lead_goes_to_a_voter_that_reaches_more_members() {
        let run = |broken| Leader::new().run(100, broken);
        assert_eq!(run(&[(1, 2)]), Some((3, 8)));
        assert_eq!(run(&[(1, 4), (3, 4)]), Some((2, 8)));
        // 3 would lose the standby
        assert_eq!(run(&[(1, 2), (3, 4)]), None);
    }

    #[test]
    fn a_member_that_returns_gives_the_leader_time_to_connect() {
        let mut leader = Leader::new();
        assert_eq!(leader.run(300, &[(1, 2), (2, 3), (2, 4)]), None);
        assert!(leader.tests < 100, "{}", leader.tests);
        assert_eq!(leader.run(45, &[(1, 2)]), None);
        assert_eq!(leader.run(20, &[(1, 2)]).map(|(voter, _)| voter), Some(3));
    }

    #[test]
    fn a_leader_that_gets_the_lead_back_keeps_it_for_a_while() {
        let mut leader = Leader::new();
        assert_eq!(leader.run(100, &[(1, 2)]), Some((3, 8)));
        leader.links.begin_leadership();
        assert_eq!(leader.run(200, &[(1, 2)]), Some((3, 150)));
    }
}
