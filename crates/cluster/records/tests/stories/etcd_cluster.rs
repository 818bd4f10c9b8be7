//! An etcd cluster of three servers, some of which fail.

use std::time::Duration;

use records::{DEFAULT_PREFIX, Options, Precondition, Registry};

use crate::etcd_process::{Etcd, free_port};
use crate::fixtures::{file, join, soon, unit, write};
use crate::mirror::until;

/// Starts three servers. `None` if etcd is not installed.
async fn start_cluster() -> Option<Vec<Etcd>> {
    let urls: Vec<String> = (0..3)
        .map(|_| format!("http://127.0.0.1:{}", free_port()))
        .collect();
    let members: Vec<String> = urls
        .iter()
        .enumerate()
        .map(|(index, url)| format!("m{index}={url}"))
        .collect();
    let cluster = members.join(",");
    let spawn = |(index, url): (usize, &String)| {
        let name = format!("m{index}");
        Etcd::spawn(&[
            "--name",
            &name,
            "--initial-cluster",
            &cluster,
            "--listen-peer-urls",
            url,
            "--initial-advertise-peer-urls",
            url,
        ])
    };
    let members: Option<Vec<Etcd>> = urls.iter().enumerate().map(spawn).collect();
    let members = members?;
    for member in &members {
        member.wait_until_up().await;
    }
    Some(members)
}

async fn connect(members: &[Etcd], request_timeout: Duration) -> Registry {
    let options = Options {
        endpoints: members.iter().map(Etcd::url).collect(),
        request_timeout,
        ..members[0].options()
    };
    Registry::connect(&options, DEFAULT_PREFIX).await.unwrap()
}

/// Waits until a server leads, and returns its index.
async fn leader(members: &[Etcd]) -> usize {
    loop {
        for (index, member) in members.iter().enumerate() {
            let status = member.client().await.status().await.unwrap();
            if status.leader() == status.header().unwrap().member_id() {
                return index;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_and_watches_survive_the_loss_of_one_server() {
    let Some(mut members) = start_cluster().await else {
        return;
    };
    let registry = connect(&members, Duration::from_secs(10)).await;
    registry.ping().await.unwrap();
    let membership = join(&registry, "m1").await;
    let mut mirror = registry.mirror().await;
    let text = file("a");
    registry
        .put_units(&[write("a.service", &text, Precondition::Absent)])
        .await
        .unwrap();

    let leader = soon("a leader", Box::pin(leader(&members))).await;
    members[leader].kill();
    registry
        .put_units(&[write("b.service", &text, Precondition::Absent)])
        .await
        .unwrap();
    until(&mut mirror, "the write after the loss", |cluster| {
        cluster.units.contains_key("b.service")
    })
    .await;
    assert!(
        mirror.cluster().machines.contains_key("m1"),
        "the machine's lease survives the loss"
    );

    members[leader].restart();
    members[leader].wait_until_up().await;
    let other = (leader + 1) % 3;
    members[other].kill();
    registry.destroy_unit(&unit("a.service")).await.unwrap();
    until(&mut mirror, "the write after the next loss", |cluster| {
        !cluster.units.contains_key("a.service")
    })
    .await;
    membership.leave().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_need_a_majority() {
    let Some(mut members) = start_cluster().await else {
        return;
    };
    connect(&members, Duration::from_secs(10))
        .await
        .ping()
        .await
        .unwrap();
    let impatient = connect(&members, Duration::from_secs(1)).await;
    members[0].kill();
    members[1].kill();
    let text = file("a");
    let refused = impatient
        .put_units(&[write("a.service", &text, Precondition::Absent)])
        .await;
    assert!(refused.unwrap_err().is_unreachable());
    members[0].restart();
    members[0].wait_until_up().await;
    let registry = connect(&members, Duration::from_secs(10)).await;
    registry
        .put_units(&[write("b.service", &text, Precondition::Absent)])
        .await
        .unwrap();
}

/// etcd refuses proposals while another server takes the leadership over.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_succeed_while_the_leader_changes() {
    let Some(members) = start_cluster().await else {
        return;
    };
    let registry = connect(&members, Duration::from_secs(10)).await;
    registry.ping().await.unwrap();
    for round in 0..20 {
        let write_units = async {
            for n in 0..5 {
                let text = file(&format!("{round} {n}"));
                let unit = [write("a.service", &text, Precondition::None)];
                registry.put_units(&unit).await.unwrap();
            }
        };
        tokio::join!(write_units, move_leader(&members));
    }
}

/// Lets the next server lead.
async fn move_leader(members: &[Etcd]) {
    for (index, member) in members.iter().enumerate() {
        let mut client = member.client().await;
        let status = client.status().await.unwrap();
        if status.leader() == status.header().unwrap().member_id() {
            let next = members[(index + 1) % members.len()]
                .client()
                .await
                .status()
                .await;
            let next = next.unwrap().header().unwrap().member_id();
            // fails if an earlier transfer is not complete, and has no answer if raft aborts this one
            let transfer = Box::pin(client.move_leader(next));
            let _ = tokio::time::timeout(Duration::from_secs(1), transfer).await;
            return;
        }
    }
}

/// With `etcd_request_timeout=0`, a silent server must not keep the client from the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_server_answers_without_a_request_timeout() {
    let Some(etcd) = Etcd::start(&[]).await else {
        return;
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = format!("http://{}", listener.local_addr().unwrap());
    let options = Options {
        endpoints: vec![silent, etcd.url()],
        request_timeout: Duration::from_secs(24 * 60 * 60),
        ..etcd.options()
    };
    let registry = Registry::connect(&options, DEFAULT_PREFIX).await.unwrap();
    soon("an answer of the second server", registry.ping())
        .await
        .unwrap();
}
