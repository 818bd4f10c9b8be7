//! Decides when a message is due. It has no clock, and counts observations: each search for
//! problems is one observation.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::problems::Problems;

/// For how many observations in a row a problem must be present before it is reported.
const TO_BEGIN: u32 = 2;
/// For how many observations in a row it must be absent before its end is reported. This takes
/// longer, so that a unit which keeps crashing is one problem.
const TO_END: u32 = 6;

/// For how many observations a message waits while further problems begin or end.
const PATIENCE: u32 = 4;

/// What has begun and ended since the previous message.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Message {
    pub(crate) begun: Problems,
    pub(crate) ended: Problems,
}

/// For how many observations each problem has differed from what was sent.
#[derive(Default)]
pub(crate) struct Changes(BTreeMap<(Transition, String), u32>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Transition {
    Begin,
    End,
}

impl Changes {
    /// Returns the message that is due. It stays due until it is noted in `sent`.
    ///
    /// The message waits while another change would become due with the next observation. So a
    /// machine that fails and its units, which follow one observation later, share one message.
    pub(crate) fn observe(&mut self, sent: &Problems, present: &Problems) -> Option<Message> {
        let (earlier, mut message) = (std::mem::take(&mut self.0), Message::default());
        let (mut is_overdue, mut is_growing) = (false, false);
        // a problem begins if it is only in `present`, and ends if it is only in `sent`
        for (transition, needed, found_in, missing_from, due) in [
            (
                Transition::Begin,
                TO_BEGIN,
                present,
                sent,
                &mut message.begun,
            ),
            (Transition::End, TO_END, sent, present, &mut message.ended),
        ] {
            for (key, text) in found_in
                .iter()
                .filter(|(key, _)| !missing_from.contains_key(*key))
            {
                let count = earlier.get(&(transition, key.clone())).unwrap_or(&0) + 1;
                self.0.insert((transition, key.clone()), count);
                due.extend((count >= needed).then(|| (key.clone(), text.clone())));
                is_overdue |= count >= needed + PATIENCE;
                is_growing |= count + 1 == needed;
            }
        }
        let has_news = message.begun.len() + message.ended.len() > 0;
        (has_news && (is_overdue || !is_growing)).then_some(message)
    }

    pub(crate) fn is_quiet(&self) -> bool {
        self.0.is_empty()
    }
}

impl Message {
    pub(crate) fn note_in(self, sent: &mut Problems) {
        sent.retain(|key, _| !self.ended.contains_key(key));
        sent.extend(self.begun);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is an observation, each letter a problem, and `!` a new leader. Returns the messages.
    fn play(observations: &str) -> String {
        let (mut changes, mut sent, mut messages) =
            (Changes::default(), Problems::new(), Vec::new());
        for (time, word) in observations.split(' ').enumerate() {
            if word.contains('!') {
                changes = Changes::default();
            }
            let present = word
                .matches(char::is_alphabetic)
                .map(|it| (it.to_owned(), it.to_owned()));
            if let Some(message) = changes.observe(&sent, &present.collect()) {
                let [begun, ended] = [&message.begun, &message.ended]
                    .map(|it| String::from_iter(it.keys().cloned()));
                messages.push(format!("{time}:+{begun}-{ended}"));
                message.note_in(&mut sent);
            }
        }
        messages.join(" ")
    }

    #[test]
    fn a_problem_is_sent_when_it_begins_and_ends_whichever_machine_leads() {
        assert_eq!(play("a a a !a a . !. . . . . . ."), "1:+a- 11:+-a");
    }

    #[test]
    fn a_brief_problem_is_none_and_a_flapping_one_is_one() {
        assert_eq!(play("b . a a . . a a . . . a a"), "3:+a-");
    }

    #[test]
    fn a_storm_is_one_message_unless_it_does_not_end() {
        assert_eq!(play("a abc abcd abcd abcd"), "3:+abcd-");
        assert_eq!(play("a ab abc abcd abcde abcdef"), "5:+abcde-");
    }
}
