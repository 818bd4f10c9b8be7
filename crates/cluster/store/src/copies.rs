//! Decides which members have a copy of the records.
//!
//! The voters and two standbys have one. The other members are clients, so that a write costs the same in
//! a cluster of any size. A client takes a copy when one is offline, or when that spreads the copies over
//! the zones. Only then does a standby give its copy up. A copy that is offline stays in the list until
//! its member returns or is removed: it may be the last one.

/// The number of copies that do not vote. Each can replace a voter without delay.
const STANDBYS: usize = 2;

/// The number of members that have a copy, if there are so many.
pub fn wanted_copies(max_voters: usize) -> usize {
    max_voters + STANDBYS
}

/// A member with a copy, as the leader sees it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Holder<'a> {
    pub(crate) name: &'a str,
    pub(crate) zone: &'a str,
    pub(crate) state: CopyState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyState {
    Offline,
    /// It is online, and not up to date yet.
    Receiving,
    Standby,
    Voter,
}

/// A client that could take a copy.
#[derive(Debug, Clone)]
pub(crate) struct Volunteer {
    pub(crate) name: String,
    pub(crate) zone: String,
}

/// What the leader must ask of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyChange<'a> {
    Invite(&'a str),
    Dismiss(&'a str),
}

/// Compares the copies with what they should be.
pub(crate) fn next_change<'a>(
    copies: &[Holder<'a>],
    clients: &'a [Volunteer],
    wanted: usize,
) -> Option<CopyChange<'a>> {
    let has_state = |state| copies.iter().filter(move |copy| copy.state == state);
    let online = || copies.iter().filter(|it| it.state != CopyState::Offline);
    let in_zone = |zone: &str| online().filter(|copy| copy.zone == zone).count();
    // first invite a client that is listed as a copy: it has lost its copy, or failed to create it
    let is_listed = |client: &&Volunteer| copies.iter().any(|copy| copy.name == client.name);
    if let Some(client) = clients.iter().find(is_listed) {
        return Some(CopyChange::Invite(&client.name));
    }
    let next = clients
        .iter()
        .min_by_key(|it| (in_zone(&it.zone), &it.name));
    if online().count() < wanted {
        return next.map(|client| CopyChange::Invite(&client.name));
    }
    if has_state(CopyState::Receiving).next().is_some() {
        return None;
    }
    let spare = has_state(CopyState::Standby).max_by_key(|it| (in_zone(it.zone), it.name))?;
    if online().count() > wanted {
        return Some(CopyChange::Dismiss(spare.name));
    }
    // The number is right. Invite a client anyway if its zone has at least two copies fewer than
    // the zone of the spare standby. A later call dismisses the surplus: 4 + 1 copies in two zones
    // become 4 + 2, and then 3 + 2.
    let spreads = |client: &&Volunteer| in_zone(&client.zone) + 1 < in_zone(spare.zone);
    next.filter(spreads).map(|it| CopyChange::Invite(&it.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A member is a digit, its state and its zone: `V`oter, `S`tandby, `R`eceiving, `O`ffline, `C`lient.
    fn change(text: &str) -> String {
        let (mut copies, mut clients) = (Vec::new(), Vec::new());
        for word in text.split_whitespace() {
            let (name, zone) = (&word[..1], &word[2..]);
            let state = match &word[1..2] {
                "V" => CopyState::Voter,
                "S" => CopyState::Standby,
                "R" => CopyState::Receiving,
                "O" => CopyState::Offline,
                _ => {
                    let (name, zone) = (name.to_owned(), zone.to_owned());
                    clients.push(Volunteer { name, zone });
                    continue;
                }
            };
            copies.push(Holder { name, zone, state });
        }
        match next_change(&copies, &clients, wanted_copies(3)) {
            None => "none".to_owned(),
            Some(CopyChange::Invite(name)) => format!("invite {name}"),
            Some(CopyChange::Dismiss(name)) => format!("dismiss {name}"),
        }
    }

    #[test]
    fn a_client_takes_the_place_of_a_copy_that_is_offline() {
        assert_eq!(change("1V 2V 3V 4S 5S 6C 7C"), "none");
        assert_eq!(change("1V 2V 3V 4S 5O 6C 7C"), "invite 6");
        assert_eq!(change("1V 2V 3V 4S 5O 6R 7C"), "none");
        assert_eq!(change("1V 2V 3V 4S 5O 6S 7C"), "none");
        // its member is back, without the copy
        assert_eq!(change("1V 2V 3V 4S 5O 6S 5C"), "invite 5");
    }

    #[test]
    fn a_standby_gives_its_copy_up_when_enough_others_are_complete() {
        assert_eq!(change("1V 2V 3V 4S 5R 6S"), "none");
        assert_eq!(change("1V 2V 3V 4S 5S 6S"), "dismiss 6");
        assert_eq!(change("1S 2S 3S 4V 5V 6V"), "dismiss 3");
    }

    #[test]
    fn copies_spread_over_the_zones() {
        assert_eq!(change("1Va 2Va 3Va 4Sa 5Sa 6Ca 7Cb"), "invite 7");
        assert_eq!(change("1Va 2Va 3Va 4Sa 5Sa 6Ca 7Sb"), "dismiss 5");
        assert_eq!(change("1Va 2Va 3Va 4Sb 5Sb 6Cc"), "invite 6");
        assert_eq!(change("1Va 2Vb 3Vc 4Sa 5Sb 6Cc 7Ca"), "none");
        assert_eq!(change("1Va 2Vb 3Vc 4Sa 5Ob 6Ca 7Cc"), "invite 7");
    }
}
