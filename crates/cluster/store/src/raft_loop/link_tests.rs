//! Sends the tests that [`links`](crate::links) asks for, and hands the lead over.

use prost::bytes::Bytes;
use tokio::time::Instant;

use super::RaftLoop;
use crate::Error;
use crate::proto::peerpb::{LinkTest, peer_message};
use crate::raft_node::Input;

/// Fills a packet of any size, including a jumbo frame.
static PADDING: [u8; 10_000] = [0; 10_000];

impl RaftLoop {
    /// Lets a voter lead that reaches more members than this leader, or looks for one.
    pub(super) fn check_links(&mut self) -> Result<(), Error> {
        let view = self.link_view();
        if let Some(voter) = self.links.take_better_leader(&view) {
            tracing::warn!(
                to = self.name_of(voter),
                "handing the lead of the store to a voter that reaches more members"
            );
            return self.drive(Input::Transfer(voter));
        }
        for test in self.links.next_tests(&view) {
            let message = LinkTest {
                leader: self.node.member.identity.member_id,
                voter: test.voter,
                member: test.member,
                is_large: test.is_large,
                ..LinkTest::default()
            };
            self.send_link_test(test.voter, message);
        }
        Ok(())
    }

    /// Passes a test on: from the leader over the voter to the member, and back.
    pub(super) fn receive_link_test(&mut self, mut test: LinkTest) {
        let own_id = self.node.member.identity.member_id;
        if own_id == test.member {
            test.is_answer = true;
            self.send_link_test(test.voter, test);
        } else if own_id == test.leader {
            self.links.note(test.voter, test.member, Instant::now());
        } else if test.is_answer {
            test.padding = Bytes::new();
            self.send_link_test(test.leader, test);
        } else {
            if test.is_large {
                test.padding = Bytes::from_static(&PADDING);
            }
            self.send_link_test(test.member, test);
        }
    }

    fn send_link_test(&mut self, to: u64, test: LinkTest) {
        let message = peer_message::Kind::LinkTest(test);
        self.outbox.add(to, message);
    }
}
