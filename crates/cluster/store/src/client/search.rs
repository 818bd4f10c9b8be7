//! Opens and closes the links of a client, and finds copies that it does not know yet.
//!
//! A *link* is the connection to one copy, a member that has the records. A client is *troubled*
//! unless it uses a leader that answers promptly and keeps up. During trouble and for `LINGER`
//! afterwards, it is *wary*: it keeps links to all copies instead of only the chosen one.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::choice::{Offer, belongs_to, choose, choose_cluster, cluster_of};
use super::link::{Link, LinkState, Pace};
use super::{Client, Links, without_leader};
use crate::incarnation::{self, LEADERLESS_INTERVAL, compare, describe, report_refusal};
use crate::proto::peerpb::{CopyStatus, View};
use crate::random::sample;

/// The delays before a link is opened again after a failure, and after a refusal.
const RETRY_DELAY: Duration = Duration::from_millis(250);
const REFUSED_DELAY: Duration = Duration::from_secs(2);
/// The links to the other copies stay open for this time after trouble, which tends to return.
const LINGER: Duration = Duration::from_secs(10);
/// The number of members that a client without a leader asks in one round.
const ASKED: usize = 3;

/// Keeps a client attached to the best copy.
pub(super) async fn run(client: &Arc<Client>) -> Infallible {
    let (hints, hinted) = mpsc::channel(ASKED);
    tokio::select! {
        biased;
        never = Search::new(client).run(hinted) => never,
        never = ask_around(client, hints) => never,
    }
}

/// A link over which a copy has answered.
struct OpenLink {
    link: Arc<Link>,
    /// What the copy knows about the cluster: its leader and its copies.
    view: Arc<View>,
    /// How soon the copy answers.
    pace: Pace,
}

impl OpenLink {
    /// The facts by which the copy is ranked.
    fn offer(&self, is_in_use: bool) -> Offer {
        let OpenLink { link, view, pace } = self;
        Offer {
            pace: *pace,
            is_behind: view
                .copies
                .iter()
                .any(|it| it.name == link.name && it.is_behind),
            term: view.leader.is_some().then_some(view.term),
            leads: view.leader.as_ref() == Some(&link.name),
            is_in_use,
        }
    }
}

struct Search<'a> {
    client: &'a Arc<Client>,
    /// By the name of the copy.
    links: BTreeMap<String, Arc<Link>>,
    /// When a copy whose link has ended may be tried again.
    retries: BTreeMap<String, Instant>,
    /// The copies that other members have named.
    hints: Vec<CopyStatus>,
    /// Until when all copies need links.
    wary_until: Instant,
    is_troubled: bool,
    refused_by: Option<super::Refusal>,
}

impl<'a> Search<'a> {
    fn new(client: &'a Arc<Client>) -> Self {
        Self {
            client,
            links: BTreeMap::new(),
            retries: BTreeMap::new(),
            hints: Vec::new(),
            wary_until: Instant::now(),
            is_troubled: false,
            refused_by: None,
        }
    }

    async fn run(mut self, mut hinted: mpsc::Receiver<Vec<CopyStatus>>) -> Infallible {
        let mut place = self.client.profile.place.clone();
        let mut address = place.borrow_and_update().address.clone();
        loop {
            let is_wary = self.step();
            tokio::select! {
                biased;
                () = self.client.changed.notified() => {}
                Some(hints) = hinted.recv() => self.hints = hints,
                Ok(()) = place.changed() => {
                    let latest = place.borrow_and_update().address.clone();
                    // connections from the previous address are dead
                    if latest != address {
                        address = latest;
                        self.close_links(|_| true);
                    }
                }
                () = sleep(RETRY_DELAY), if is_wary => {}
            }
        }
    }

    /// Chooses a copy, and opens and closes links. Returns whether the client is wary.
    ///
    /// For example, the client uses m1, which stops answering. It opens links to m2 and m3. When it
    /// chooses m2, it closes the link to m1 at once, so that the watches move. The link to m3 stays
    /// until m2 has led without trouble for `LINGER`.
    fn step(&mut self) -> bool {
        let now = Instant::now();
        self.forget_ended_links(now);
        let open = self.usable_links();
        let in_use = self.client.links.borrow().chosen.clone();
        let is_in_use = |link: &Arc<Link>| in_use.as_ref().is_some_and(|it| Arc::ptr_eq(it, link));
        let offers = Vec::from_iter(open.iter().map(|it| it.offer(is_in_use(&it.link))));
        let best = choose(&offers);
        let chosen = best.map(|index| &open[index]);
        let is_chosen =
            |link: &Arc<Link>| chosen.is_some_and(|chosen| Arc::ptr_eq(&chosen.link, link));

        let is_troubled = best.is_none_or(|index| !offers[index].is_ideal());
        let was_troubled = std::mem::replace(&mut self.is_troubled, is_troubled);
        if was_troubled || is_troubled {
            self.wary_until = now + LINGER;
        }
        let is_wary = now < self.wary_until;
        if is_wary {
            self.close_links(|link| is_in_use(link) && !is_chosen(link));
        } else {
            self.close_links(|link| !is_chosen(link));
        }
        self.publish_view(chosen.map(|it| (&*it.view, it.pace)), now);
        let usable = open.iter().map(|it| Arc::clone(&it.link));
        self.publish_links(Links {
            chosen: chosen.map(|it| Arc::clone(&it.link)),
            all: usable.filter(|link| !link.closing.is_cancelled()).collect(),
        });
        if is_wary {
            self.open_missing_links(open.iter().map(|it| &*it.view), now);
        } else {
            self.hints.clear();
        }
        is_wary
    }

    fn forget_ended_links(&mut self, now: Instant) {
        self.retries.retain(|_, at| now < *at);
        for (name, link) in &self.links {
            let delay = match link.state() {
                LinkState::Opening | LinkState::Open(..) => continue,
                LinkState::Failed => RETRY_DELAY,
                LinkState::Refused {
                    cluster_id,
                    incarnation,
                } => {
                    let (address, cluster) = (link.address.clone(), (cluster_id, incarnation));
                    let refusal = super::Refusal { address, cluster };
                    let is_first_refusal = self.refused_by.replace(refusal).is_none();
                    if is_first_refusal {
                        report_refusal(&link.address);
                    }
                    REFUSED_DELAY
                }
            };
            self.retries.insert(name.clone(), now + delay);
            link.closing.cancel();
        }
        self.links.retain(|_, link| !link.closing.is_cancelled());
    }

    /// Returns the links that are open and lead to the cluster that this client follows. After a
    /// recovery or restore, copies of the earlier cluster may still answer.
    fn usable_links(&self) -> Vec<OpenLink> {
        let open = self.links.values().filter_map(|link| match link.state() {
            LinkState::Open(view, pace) => Some(OpenLink {
                link: Arc::clone(link),
                view,
                pace,
            }),
            _ => None,
        });
        let mut open: Vec<_> = open.collect();
        let known = self.client.known.borrow();
        let offered = Vec::from_iter(open.iter().map(|it| &*it.view));
        let cluster = choose_cluster(&known.view, known.without_leader(), &offered);
        open.retain(|it| belongs_to(&it.view, cluster));
        open
    }

    fn close_links(&mut self, closes: impl Fn(&Arc<Link>) -> bool) {
        for link in self.links.values().filter(|link| closes(link)) {
            link.closing.cancel();
        }
        self.links.retain(|_, link| !link.closing.is_cancelled());
    }

    fn open_missing_links<'v>(&mut self, views: impl Iterator<Item = &'v View>, now: Instant) {
        let mut copies = self.client.known.borrow().view.copies.clone();
        copies.extend(views.flat_map(|view| view.copies.clone()));
        copies.extend_from_slice(&self.hints);
        // go backwards, so that the addresses from hints and other copies win: they may be more
        // recent
        for copy in copies.into_iter().rev() {
            let may_try = self.retries.get(&copy.name).is_none_or(|at| now >= *at);
            if may_try && copy.name != self.client.profile.name {
                let open = |name: &String| Link::open(self.client, name, &copy.address);
                self.links.entry(copy.name.clone()).or_insert_with_key(open);
            }
        }
    }

    fn publish_view(&mut self, chosen: Option<(&View, Pace)>, now: Instant) {
        self.client.known.send_if_modified(|known| {
            let view = match chosen {
                Some((view, Pace::Prompt | Pace::Late)) => view.clone(),
                Some((view, Pace::Silent)) => without_leader(view.clone()),
                None => without_leader(known.view.clone()),
            };
            if view.leader.is_some() {
                self.refused_by = None;
            } else if known.view.leader.is_some() {
                known.leaderless_since = now;
            }
            known.refused_by.clone_from(&self.refused_by);
            let has_changed = known.view != view;
            known.view = view;
            has_changed
        });
    }

    fn publish_links(&self, links: Links) {
        let pointers =
            |links: &Links| Vec::from_iter(links.chosen.iter().chain(&links.all).map(Arc::as_ptr));
        self.client.links.send_if_modified(|known| {
            let has_changed = pointers(known) != pointers(&links);
            *known = links;
            has_changed
        });
    }
}

/// While there is no leader, asks a few members for the copies that they know. The copies that this
/// client remembers may all have been replaced while it was off, or lost before a backup was
/// restored.
async fn ask_around(client: &Client, hints: mpsc::Sender<Vec<CopyStatus>>) -> Infallible {
    let ask = async |(name, address): (String, String)| {
        let mut peer = incarnation::client(&name, &address, &client.cluster.connect);
        let Ok(other) = describe(&mut peer).await else {
            return;
        };
        // take hints only from this cluster, or from one that a later recovery or restore has begun
        let own = cluster_of(&client.known.borrow().view);
        if other.has_leader && compare((other.incarnation, other.cluster_id), own).is_ge() {
            // in a release without clients, every member has a copy
            let itself = || {
                vec![CopyStatus {
                    name,
                    address,
                    ..CopyStatus::default()
                }]
            };
            // fails only when the client stops
            _ = hints
                .send(other.view.map_or_else(itself, |view| view.copies))
                .await;
        }
    };
    let mut known = client.known.subscribe();
    loop {
        // fails only if the sender is dropped, which the client owns
        _ = known.wait_for(|known| known.view.leader.is_none()).await;
        sleep(LEADERLESS_INTERVAL).await;
        if known.borrow().view.leader.is_some() {
            continue;
        }
        let mut others = (client.cluster.others)();
        if others.is_empty() {
            others.extend(
                client
                    .cluster
                    .join
                    .iter()
                    .map(|it| (String::new(), it.clone())),
            );
        }
        join_all(sample(others, ASKED).into_iter().map(&ask)).await;
    }
}
