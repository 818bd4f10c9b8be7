//! The store's whole path under requests that no client would send: decode, check, apply, write,
//! and replay after a kill.
//!
//! Each seed is a store with some records, which gets requests that are valid, extreme or damaged,
//! within limits on processor time and memory for each. Then it is killed and started again, and
//! must hold the same. `cargo test` runs some seeds that are always the same. For more:
//!
//! ```text
//! STORE_FUZZ_SECONDS=600 cargo test --release -p store fuzz -- --nocapture
//! STORE_FUZZ_SEED=4711 cargo test -p store fuzz -- --nocapture     one seed again
//! ```
//!
//! Without `STORE_FUZZ_SEED` the long run begins at a seed that is the time, so that no two runs
//! are the same. Each seed is printed before it runs: the last one is to blame for a process that
//! dies.

mod call;
mod cost;
mod request;

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use prost::Message as _;
use store::{DEFAULT_QUOTA_BYTES, MemoryLog, Options, Store};
use tempfile::TempDir;
use testkit::{Rng, env_number};

use self::call::Calls;
use self::cost::Cost;
use crate::proto::etcdserverpb::{
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    PutRequest, RangeRequest, RangeResponse,
};

/// The seeds that `cargo test` runs.
const SEEDS: std::ops::Range<u64> = 0..10;
/// The requests of one seed.
const REQUESTS: usize = 40;

#[test]
fn no_request_exhausts_the_store_or_prevents_its_next_start() {
    testkit::in_own_process(run_seeds);
}

fn run_seeds() {
    let seed: Option<u64> = env_number("STORE_FUZZ_SEED");
    let Some(seconds) = env_number("STORE_FUZZ_SECONDS") else {
        return seed.map_or(SEEDS, |seed| seed..seed + 1).for_each(run);
    };
    let now = || {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap()
            .as_secs()
    };
    let first = seed.unwrap_or_else(|| now() * 1_000_000);
    let end = Instant::now() + Duration::from_secs(seconds);
    let seeds = (first..).take_while(|_| Instant::now() < end);
    println!("{} seeds", seeds.inspect(|seed| run(*seed)).count());
}

/// Where a store of one seed keeps its log.
enum Place {
    Memory(MemoryLog),
    Disk(TempDir),
}

impl Place {
    async fn open(&self) -> Store {
        let store = match self {
            Place::Memory(log) => Store::on(log).await,
            Place::Disk(dir) => {
                let options = Options {
                    dir: dir.path().to_owned(),
                    name: "fuzz".to_owned(),
                    client_urls: vec![],
                    quota_bytes: DEFAULT_QUOTA_BYTES,
                    cluster: None,
                };
                Store::open(options).await
            }
        };
        store.expect("the store starts")
    }
}

fn run(seed: u64) {
    println!("STORE_FUZZ_SEED={seed}");
    let mut rng = Rng::new(seed);
    // the disk is slow, and its part of the path is short
    let place = if rng.one_in(12) {
        Place::Disk(tempfile::tempdir().unwrap())
    } else {
        Place::Memory(MemoryLog::new())
    };
    let alive = PutRequest {
        key: "alive".into(),
        ..Default::default()
    };
    let before = live(async {
        let store = place.open().await;
        let mut calls = Calls::to(&store);
        fill(&mut calls).await;
        for _ in 0..REQUESTS {
            let (path, message) = request::any(&mut rng);
            let cost = Cost::begin();
            // a refusal is as good as an answer
            _ = calls.raw(path, message.clone()).await;
            if let Err(excess) = cost.end() {
                panic!("{path} with {} bytes took {excess}", message.len());
            }
        }
        let alive = calls.raw(request::PUT, alive.encode_to_vec()).await;
        alive.expect("the store takes writes");
        let before = picture(&mut calls).await;
        if rng.one_in(4) {
            store.close().await.unwrap();
        }
        before
    });
    let after = live(async { picture(&mut Calls::to(&place.open().await)).await });
    assert_eq!(
        before, after,
        "the store holds something else after a restart"
    );
}

/// Runs a store's life in a runtime of its own, whose end is a kill: nothing is brought in order.
/// Time stands still meanwhile, so that no lease ends.
fn live<T>(life: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().start_paused(true).build().unwrap();
    runtime.block_on(life)
}

/// Some records, so that it shows when one request reads them all again and again.
async fn fill(calls: &mut Calls) {
    for i in 0..64 {
        let put = PutRequest {
            key: format!("k{i}").into(),
            value: vec![b'v'; 16 << 10].into(),
            ..Default::default()
        };
        calls.raw(request::PUT, put.encode_to_vec()).await.unwrap();
    }
}

/// What the store holds: keys now and some revisions ago, leases and what hangs on them.
async fn picture(calls: &mut Calls) -> Vec<String> {
    let now = range(calls, 0).await.unwrap();
    let revision = now.header.as_ref().unwrap().revision;
    let mut picture = vec![format!("{revision} {:?}", now.kvs)];
    for back in [1, 5, 20] {
        let then = range(calls, revision - back).await;
        picture.push(format!("{:?}", then.map(|then| then.kvs)));
    }
    let leases = calls.call(request::LEASES, &LeaseLeasesRequest {}).await;
    let leases: LeaseLeasesResponse = leases.unwrap();
    for lease in leases.leases {
        let asked = LeaseTimeToLiveRequest {
            id: lease.id,
            keys: true,
        };
        let lease: LeaseTimeToLiveResponse =
            calls.call(request::TIME_TO_LIVE, &asked).await.unwrap();
        picture.push(format!(
            "{} {} {:?}",
            lease.id, lease.granted_ttl, lease.keys
        ));
    }
    picture
}

async fn range(calls: &mut Calls, revision: i64) -> Result<RangeResponse, String> {
    let all = RangeRequest {
        key: b"\0"[..].into(),
        range_end: b"\0"[..].into(),
        revision,
        ..Default::default()
    };
    calls.call(request::RANGE, &all).await
}
