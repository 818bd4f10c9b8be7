//! Deployments: one transaction records one, and the leader writes only for the latest.

use std::collections::BTreeMap;
use std::sync::Arc;

use deployment_plan::{DesiredUnit, Origin, Plan, Request, plan};
use model::deployment::{
    CredentialAction, CredentialWithdrawal, DeployedCredential, DeploymentStep, WithdrawnValue,
    Write,
};
use model::{Cluster, DesiredState, Phase, UnitRecord};
use records::{CredentialValue, Registry};

use crate::fixtures::{file, join, lead, unit};
use crate::server::Server;

on_both!(
    a_deployment_is_recorded_completely_or_not_at_all,
    a_replaced_deployment_writes_nothing,
    a_set_keeps_twenty_deployments_and_the_last_that_succeeded,
    values_of_credentials_become_the_latest_with_a_step,
);

const SET: &str = "shops/eu";

/// Plans a deployment of `count` units, each with a file of its own of about `size` bytes.
fn planned(cluster: &Cluster, id: &str, count: usize, size: usize) -> Plan {
    let desired = |number| {
        let file = Arc::new(file(&format!("{id} {number} {}", "x".repeat(size))));
        let state = Some(DesiredState::Launched);
        (
            unit(&format!("u{number}.service")),
            DesiredUnit { file, state },
        )
    };
    let request = Request {
        set: SET.into(),
        units: (0..count).map(desired).collect(),
        origin: Origin {
            id: id.into(),
            ..Origin::default()
        },
        ..Request::default()
    };
    plan(cluster, &request).unwrap()
}

async fn read(registry: &Registry) -> Cluster {
    registry.mirror().await.cluster().clone()
}

/// Records a deployment of one unit, and returns the records after that.
async fn record(registry: &Registry, id: &str, values: &[CredentialValue]) -> Cluster {
    let cluster = read(registry).await;
    let plan = planned(&cluster, id, 1, 1);
    let number = registry.record_deployment(&plan, &cluster, values).await;
    assert_eq!(number.unwrap(), Some(plan.deployment.number));
    read(registry).await
}

/// The step that gives the latest deployment a phase.
fn step(cluster: &Cluster, phase: Phase) -> DeploymentStep {
    let mut record = cluster.sets[SET].clone();
    record.deployments[0].phase = phase;
    DeploymentStep {
        set: SET.into(),
        revision: record.revision,
        credentials: Vec::new(),
        record: Some(record),
        events: Vec::new(),
        writes: Vec::new(),
    }
}

async fn a_deployment_is_recorded_completely_or_not_at_all(server: Server) {
    let registry = server.registry().await;
    let empty = read(&registry).await;
    // more operations and more bytes than a transaction may have
    let (large, rival) = (planned(&empty, "a", 500, 4_000), planned(&empty, "b", 1, 1));
    for (plan, number) in [(&large, Some(1)), (&large, Some(1)), (&rival, None)] {
        let recorded = registry.record_deployment(plan, &empty, &[]).await;
        assert_eq!(recorded.unwrap(), number);
    }

    let cluster = read(&registry).await;
    let [deployment] = cluster.sets[SET].deployments.as_slice() else {
        panic!("{:?}", cluster.sets);
    };
    assert_eq!(cluster.deployment_content(deployment), Some(large.content));
    assert!(large.files.keys().all(|it| cluster.files.contains_key(it)));
    assert!(cluster.deployment_parts.iter().all(|(id, _)| &*id.0 == "a"));

    // a leader whose snapshot is from before the set has named the content does not delete it
    let leadership = lead(&join(&registry, "m1").await).await;
    let deletion = leadership.delete_abandoned_deployment(&deployment.id, empty.revision);
    deletion.await.unwrap();
    assert!(
        read(&registry)
            .await
            .deployment_content(deployment)
            .is_some()
    );
}

async fn a_replaced_deployment_writes_nothing(server: Server) {
    let registry = server.registry().await;
    let leadership = lead(&join(&registry, "m1").await).await;
    let create = |number| Write::Unit {
        name: unit(&format!("u{number}.service")),
        from: None,
        to: Some(UnitRecord::new(file("a").hash(), DesiredState::Launched)),
        machine: None,
    };
    let creation = |cluster: &Cluster| DeploymentStep {
        writes: (0..200).map(create).collect(),
        ..step(cluster, Phase::Running)
    };
    let mut late = creation(&record(&registry, "a", &[]).await);
    let cluster = record(&registry, "b", &[]).await;
    assert_eq!(cluster.sets[SET].get(1).unwrap().phase, Phase::Replaced);
    assert_eq!(leadership.advance_deployment(&late).await.unwrap(), None);
    late.record = None;
    assert_eq!(leadership.advance_deployment(&late).await.unwrap(), None);
    assert!(read(&registry).await.units.is_empty());

    let written = leadership.advance_deployment(&creation(&cluster)).await;
    let cluster = read(&registry).await;
    assert_eq!(written.unwrap(), Some(cluster.revision));
    assert_eq!(cluster.units.len(), 200);
}

async fn a_set_keeps_twenty_deployments_and_the_last_that_succeeded(server: Server) {
    let registry = server.registry().await;
    let leadership = lead(&join(&registry, "m1").await).await;
    let mut cluster = record(&registry, "1", &[]).await;
    let success = step(&cluster, Phase::Succeeded);
    leadership.advance_deployment(&success).await.unwrap();
    for number in 2..=22 {
        cluster = record(&registry, &number.to_string(), &[]).await;
    }
    let numbers = cluster.sets[SET].deployments.iter().map(|it| it.number);
    assert!(numbers.eq((4..=22).rev().chain([1])));
    assert_eq!(cluster.deployment_parts.iter().count(), 20);
    let is_kept = |id| {
        cluster
            .deployment_parts
            .keeps_file(&file(&format!("{id} 0 x")).hash())
    };
    assert_eq!([1, 2, 3, 4].map(is_kept), [true, false, false, true]);
}

async fn values_of_credentials_become_the_latest_with_a_step(server: Server) {
    let registry = server.registry().await;
    let records = match server {
        Server::Etcd(_) => registry.identity_records(),
        Server::Store(_) => registry.hidden_identity_records(),
    };
    let latest = async || -> BTreeMap<String, u64> {
        let credentials = records.credentials().await.unwrap().into_iter();
        credentials.map(|(_, it)| (it.version, it.size)).collect()
    };
    let leadership = lead(&join(&registry, "m1").await).await;
    let end = async |action| {
        let credential = DeployedCredential {
            is_first: false,
            name: "key".to_owned(),
            version: "v2".to_owned(),
            size: 5,
            action,
        };
        let step = DeploymentStep {
            credentials: vec![credential],
            ..step(&read(&registry).await, Phase::Succeeded)
        };
        leadership.advance_deployment(&step).await.unwrap();
    };
    let values = [("v1", 13), ("v2", 15)].map(|(version, encrypted_size)| CredentialValue {
        name: "key".to_owned(),
        version: version.to_owned(),
        value: vec![0; encrypted_size],
    });
    record(&registry, "a", &values).await;
    assert_eq!(latest().await, BTreeMap::new());
    end(CredentialAction::Set).await;
    assert_eq!(latest().await, BTreeMap::from([("v2".to_owned(), 5)]));

    let withdrawal = CredentialWithdrawal {
        values: vec![WithdrawnValue {
            name: "key".to_owned(),
            version: "v2".to_owned(),
            previous: "v1".to_owned(),
        }],
        writes: Vec::new(),
    };
    leadership.withdraw_credentials(&withdrawal).await.unwrap();
    assert_eq!(latest().await, BTreeMap::from([("v1".to_owned(), 3)]));

    // the values of a pruned credential stay for `undo`, until an operator deletes them
    end(CredentialAction::Delete).await;
    assert_eq!(latest().await, BTreeMap::new());
    assert_eq!(
        records.credential_versions("key").await.unwrap(),
        ["v1", "v2"]
    );
    assert!(records.delete_credential("key").await.unwrap());
    assert!(records.credential_versions("key").await.unwrap().is_empty());
}
