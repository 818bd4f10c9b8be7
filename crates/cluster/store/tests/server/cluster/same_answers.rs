//! Three stores give the same answers as three etcds.
//!
//! `cargo test` runs a few seeds. For more, or to repeat one:
//!
//! ```text
//! STORE_ANSWERS_SEED=4711 STORE_ANSWERS_SEEDS=100 cargo test -p store same_answers
//! ```

use tempfile::TempDir;
use testkit::{Rng, env_number};

use super::answers::Connection;
use super::etcds::Cluster;
use super::members::Members;
use super::requests::{self, Call};

/// The revision at which the comparison starts. Earlier ones are compacted.
const FIRST_REVISION: i64 = 10;
/// The number of random requests for each seed.
const REQUESTS: usize = 50;

#[tokio::test(flavor = "multi_thread")]
async fn the_same_requests_get_the_same_answers_as_from_etcd() {
    if !testkit::host::has_programs(&["etcd"]) {
        return;
    }
    let first: u64 = env_number("STORE_ANSWERS_SEED").unwrap_or(0);
    let count = env_number("STORE_ANSWERS_SEEDS").unwrap_or(3);
    let mut pair = Pair::start().await;
    while let Err(Interrupted) = pair.compare_chosen(first).await {
        pair = Pair::start().await;
    }
    for seed in first..first + count {
        println!("STORE_ANSWERS_SEED={seed}");
        while let Err(Interrupted) = pair.compare_random(seed).await {
            pair = Pair::start().await;
        }
    }
}

/// A member was unavailable, as on a busy host. If the request was a write, it may have taken effect:
/// the two clusters can no longer be compared.
struct Interrupted;

/// Two clusters with the same content.
struct Pair {
    stores: Vec<Connection>,
    etcds: Vec<Connection>,
    _members: Members,
    _etcds: Cluster,
    _dir: TempDir,
}

impl Pair {
    async fn start() -> Self {
        loop {
            let dir = tempfile::tempdir().unwrap();
            let etcds = Cluster::of_etcds(dir.path()).await.unwrap();
            let members = Members::start(3).await;
            let stores = (0..3).map(|member| Connection::to(members.client_address(member)));
            let pair = Self {
                stores: stores.collect(),
                etcds: etcds.addresses().map(Connection::to).collect(),
                _members: members,
                _etcds: etcds,
                _dir: dir,
            };
            // the members of a store are records with revisions
            let store = pair.stores[0].advance_to(FIRST_REVISION).await;
            if store.is_ok() && pair.etcds[0].advance_to(FIRST_REVISION).await.is_ok() {
                return pair;
            }
        }
    }

    async fn compare_chosen(&self, seed: u64) -> Result<(), Interrupted> {
        let mut rng = Rng::new(seed);
        for call in requests::chosen() {
            self.compare(&mut rng, &call).await?;
        }
        Ok(())
    }

    async fn compare_random(&self, seed: u64) -> Result<(), Interrupted> {
        let mut rng = Rng::new(seed);
        for _ in 0..REQUESTS {
            let call = requests::random(&mut rng, self.stores[0].revision().await);
            self.compare(&mut rng, &call).await?;
        }
        Ok(())
    }

    /// Sends a request to a random member of each cluster. Panics if the answers differ.
    async fn compare(&self, rng: &mut Rng, call: &Call) -> Result<(), Interrupted> {
        let (store, etcd) = (&self.stores[rng.below(3)], &self.etcds[rng.below(3)]);
        let answer = async |member: &Connection| {
            // a member may answer some requests before it has the latest changes
            member.revision().await;
            member.answer(call).await
        };
        let (ours, etcds) = tokio::join!(answer(store), answer(etcd));
        if [&ours, &etcds]
            .iter()
            .any(|text| text.starts_with("Unavailable"))
        {
            return Err(Interrupted);
        }
        assert!(ours == etcds, "{call:?}\nstore: {ours}\netcd:  {etcds}");
        Ok(())
    }
}
