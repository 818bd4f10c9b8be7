//! Claims on units with `Fence=yes`.

use std::time::Duration;

use model::Change;
use model::ClaimExpiry;
use model::EvictionReason;
use records::{
    ClaimOutcome, Leadership, MemberError, Membership, OwnClaim, Precondition, RecordKind,
};
use unitfile::{Hash, UnitName};

use crate::fixtures::{TTL, assign, file, id, join, launched, lead, machine, unit, write};
use crate::server::{PREFIX, Server};

const STOP_TIMEOUT: Duration = Duration::from_secs(7);

on_both!(
    one_machine_holds_a_claim,
    claim_follows_the_stop_timeout_of_the_unit_file,
    unassigned_unit_cannot_be_claimed,
    assignment_of_another_release_can_be_claimed,
    claim_ends_with_the_assignment,
    claim_of_an_earlier_boot_is_replaced,
    a_copy_of_a_machine_joins_only_after_its_claims_have_expired,
    claim_expires_after_the_stop_timeout_of_a_lost_machine,
    claim_without_a_stop_timeout_never_expires,
    machine_that_returns_keeps_its_claim,
    malformed_claim_excludes_other_machines,
    only_a_lost_machine_is_fenced_and_cannot_join_meanwhile,
    lease_ends_early_only_without_claims,
    lease_is_shortened_only_without_claims,
);

async fn lease_is_shortened_only_without_claims(server: Server) {
    let registry = server.registry().await;
    let m1 = machine("m1", "boot-1");
    let long = registry.join(&m1, TTL * 2).await.unwrap();
    let (_leader, db, hash) = assigned_to("m1", &long).await;
    claim_db(&long, hash, OwnClaim::None).await;
    let kept = registry.join(&m1, TTL).await.unwrap();
    assert_eq!((kept.lease, kept.ttl), (long.lease, TTL * 2));
    kept.release(&db).await.unwrap();
    assert_eq!(registry.join(&m1, TTL).await.unwrap().ttl, TTL);
}

async fn lease_ends_early_only_without_claims(server: Server) {
    let registry = server.registry().await;
    let m1 = model::Machine {
        early_expiry: true,
        ..join(&registry, "m1").await.machine
    };
    let read = async || {
        registry
            .snapshot(&[RecordKind::Machines, RecordKind::Claims])
            .await
            .unwrap()
    };
    let expire = async |cluster| registry.expire_early(&m1.id, &cluster).await.unwrap();
    assert!(!expire(read().await).await, "it has not agreed");

    registry.join(&m1, TTL).await.unwrap();
    let before_restart = read().await;
    let member = registry.join(&m1, TTL).await.unwrap();
    assert!(!expire(before_restart).await);

    let (_leader, db, hash) = assigned_to("m1", &member).await;
    let before_claim = read().await;
    claim_db(&member, hash, OwnClaim::None).await;
    assert!(!expire(before_claim).await && !expire(read().await).await);

    member.release(&db).await.unwrap();
    assert!(expire(read().await).await);
    let left = registry
        .snapshot(&[RecordKind::Machines, RecordKind::Leader])
        .await
        .unwrap();
    assert!(left.machines.is_empty() && left.leader.is_none());
}

async fn one_machine_holds_a_claim(server: Server) {
    let registry = server.registry().await;
    let (one, two) = (join(&registry, "m1").await, join(&registry, "m2").await);
    let (mut leader, db, hash) = assigned_to("m1", &one).await;
    let ClaimOutcome::Held(first) = claim_db(&one, hash, OwnClaim::None).await else {
        panic!("the unit is assigned to this machine");
    };
    // as after a restart of fleetd
    assert_eq!(
        claim_db(&one, hash, OwnClaim::Idle(first)).await,
        ClaimOutcome::Held(first)
    );
    assert_eq!(one.claims().await.unwrap()[&db], first);
    // a claim for which the machine has no token, or another one, may come from a backup
    let mut latest = first;
    for own in [OwnClaim::None, OwnClaim::Idle(first)] {
        let outcome = claim_db(&one, hash, own).await;
        let recorded = one.claims().await.unwrap()[&db];
        assert!(outcome == ClaimOutcome::Held(recorded) && recorded > latest);
        latest = recorded;
    }

    leader.commit(&[move_unit(hash)]).await.unwrap();
    let held_by_first = claim_db(&two, hash, OwnClaim::None).await;
    assert_eq!(held_by_first, ClaimOutcome::HeldBy(id("m1")));
    // the claim of another machine is not released
    two.release(&db).await.unwrap();
    assert_eq!(claim_db(&two, hash, OwnClaim::None).await, held_by_first);
    one.release(&db).await.unwrap();
    let ClaimOutcome::Held(second) = claim_db(&two, hash, OwnClaim::None).await else {
        panic!("no machine holds the claim");
    };
    assert!(second > latest);
}

async fn only_a_lost_machine_is_fenced_and_cannot_join_meanwhile(server: Server) {
    let registry = server.registry().await;
    let (one, two) = (join(&registry, "m1").await, join(&registry, "m2").await);
    let (mut leader, db, hash) = assigned_to("m1", &two).await;
    claim_db(&one, hash, OwnClaim::None).await;
    let (m1, claims) = (
        id("m1"),
        registry.snapshot(&[RecordKind::Claims]).await.unwrap(),
    );
    assert!(two.lock_for_fencing(&m1).await.unwrap().is_none());
    assert!(!registry.release_claims_of(&m1, &claims, "").await.unwrap());

    one.leave().await.unwrap();
    assert!(one.lock_for_fencing(&id("m3")).await.unwrap().is_none());
    let lock = two.lock_for_fencing(&m1).await.unwrap().unwrap();
    assert!(two.lock_for_fencing(&m1).await.unwrap().is_none());
    let joining = Box::pin(join(&registry, "m1"));
    let joined = tokio::time::timeout(Duration::from_millis(200), joining);
    assert!(joined.await.is_err());

    leader.commit(&[move_unit(hash)]).await.unwrap();
    assert!(registry.release_claims_of(&m1, &claims, "").await.unwrap());
    claim_db(&two, hash, OwnClaim::None).await;
    // a repeated request leaves the claim of the next machine alone
    assert!(registry.release_claims_of(&m1, &claims, "").await.unwrap());
    assert!(two.claims().await.unwrap().contains_key(&db));
    lock.release().await.unwrap();
    join(&registry, "m1").await;
}

/// The unit is down whenever a machine claims it for a start.
async fn claim_follows_the_stop_timeout_of_the_unit_file(server: Server) {
    let registry = server.registry().await;
    let one = join(&registry, "m1").await;
    let (_, db, hash) = assigned_to("m1", &one).await;
    let assignment = launched(hash);
    let mut latest = 0;
    for timeout in [STOP_TIMEOUT, STOP_TIMEOUT * 20, STOP_TIMEOUT / 2] {
        let claim = one.claim(&db, Some(&assignment), timeout, OwnClaim::None);
        let ClaimOutcome::Held(token) = claim.await.unwrap() else {
            panic!("the unit is assigned to this machine");
        };
        assert!(token > latest);
        latest = token;
        let mirror = registry.mirror().await;
        let stopped_after = mirror.cluster().claims[&db].stopped_after;
        assert!(stopped_after >= timeout && stopped_after <= timeout + Duration::from_secs(1));
    }
}

async fn assignment_of_another_release_can_be_claimed(server: Server) {
    let registry = server.registry().await;
    let one = join(&registry, "m1").await;
    let hash = file("db").hash();
    for (state, can_be_claimed) in [("loaded", false), ("launched", true)] {
        let assignment = format!(r#"{{"color":1,"hash":"{hash}","desired":"{state}"}}"#);
        server.put("schedule/m1/db.service", &assignment).await;
        let claim = claim_db(&one, hash, OwnClaim::None).await;
        assert_eq!(matches!(claim, ClaimOutcome::Held(_)), can_be_claimed);
    }
}

async fn unassigned_unit_cannot_be_claimed(server: Server) {
    let registry = server.registry().await;
    let one = join(&registry, "m1").await;
    let (db, hash) = (unit("db.service"), file("db").hash());
    let claim = claim_db(&one, hash, OwnClaim::None).await;
    assert_eq!(claim, ClaimOutcome::NotAssigned);
    registry
        .put_units(&[write("db.service", &file("db"), Precondition::Absent)])
        .await
        .unwrap();
    let mut leader = lead(&one).await;
    leader
        .commit(&[assign("db.service", "m1", file("other").hash())])
        .await
        .unwrap();
    let claim = claim_db(&one, hash, OwnClaim::None).await;
    assert_eq!(
        claim,
        ClaimOutcome::NotAssigned,
        "another unit file is assigned"
    );
    one.leave().await.unwrap();
    let claim = one
        .claim(
            &db,
            Some(&launched(file("other").hash())),
            STOP_TIMEOUT,
            OwnClaim::None,
        )
        .await;
    assert!(matches!(claim, Err(MemberError::NotMember(_))), "{claim:?}");
}

/// A machine may return without knowing that its unit has moved. Its claim stays until the machine
/// releases it.
async fn claim_ends_with_the_assignment(server: Server) {
    let registry = server.registry().await;
    let (one, two) = (join(&registry, "m1").await, join(&registry, "m2").await);
    let (mut leader, _, hash) = assigned_to("m1", &one).await;
    let ClaimOutcome::Held(token) = claim_db(&one, hash, OwnClaim::None).await else {
        panic!("the unit is assigned to this machine");
    };
    leader.commit(&[move_unit(hash)]).await.unwrap();
    assert_eq!(
        claim_db(&one, hash, OwnClaim::Idle(token)).await,
        ClaimOutcome::NotAssigned
    );
    assert_eq!(
        claim_db(&two, hash, OwnClaim::None).await,
        ClaimOutcome::HeldBy(id("m1"))
    );
    let back = assign("db.service", "m1", hash);
    leader.commit(&[back]).await.unwrap();
    assert_eq!(
        claim_db(&one, hash, OwnClaim::Idle(token)).await,
        ClaimOutcome::Held(token)
    );
}

async fn claim_of_an_earlier_boot_is_replaced(server: Server) {
    let registry = server.registry().await;
    let one = join(&registry, "m1").await;
    let (_, _, hash) = assigned_to("m1", &one).await;
    let before = claim_db(&one, hash, OwnClaim::None).await;
    one.leave().await.unwrap();
    let booted = registry.join(&machine("m1", "boot-2"), TTL).await.unwrap();
    assert!(booted.claims().await.unwrap().is_empty());
    let after = claim_db(&booted, hash, OwnClaim::None).await;
    let (ClaimOutcome::Held(before), ClaimOutcome::Held(after)) = (before, after) else {
        panic!("the machine holds both claims");
    };
    assert!(after > before);
}

async fn a_copy_of_a_machine_joins_only_after_its_claims_have_expired(server: Server) {
    let registry = server.registry().await;
    let on = |hardware: &str, boot| model::Machine {
        hardware_id: hardware.to_owned(),
        ..machine("m1", boot)
    };
    let claim_and_vanish = async |member: Membership, stop_timeout| {
        let db = unit("db.service");
        let claimed = member.claim(&db, None, stop_timeout, OwnClaim::None).await;
        assert!(matches!(claimed, Ok(ClaimOutcome::Held(_))), "{claimed:?}");
        member.leave().await.unwrap();
    };
    let original = registry.join(&on("a", "boot-1"), TTL).await.unwrap();
    claim_and_vanish(original, Duration::from_secs(86_400)).await;
    // a reboot does not wait for a day
    let rebooted = registry.join(&on("a", "boot-2"), TTL).await.unwrap();
    let stop_timeout = Duration::from_secs(1);
    claim_and_vanish(rebooted, stop_timeout).await;
    let lost = tokio::time::Instant::now();
    registry.join(&on("b", "boot-3"), TTL).await.unwrap();
    assert!(lost.elapsed() >= stop_timeout);
}

async fn claim_expires_after_the_stop_timeout_of_a_lost_machine(server: Server) {
    let registry = server.registry().await;
    let (one, two) = (join(&registry, "m1").await, join(&registry, "m2").await);
    let (leader, db, hash) = assigned_to("m2", &one).await;
    claim_db(&two, hash, OwnClaim::None).await;
    let mut mirror = registry.mirror().await;
    let mut expiry = ClaimExpiry::default();
    let start = Duration::from_secs(1000);
    assert!(expiry.expired(mirror.cluster(), start).is_empty());
    assert_eq!(expiry.next_expiry(), None);

    two.leave().await.unwrap();
    while mirror.cluster().machines.contains_key("m2") {
        mirror.changed().await;
    }
    let seen = start + Duration::from_secs(100);
    assert!(
        expiry.expired(mirror.cluster(), seen).is_empty(),
        "the unit may still be running"
    );
    assert_eq!(expiry.next_expiry(), Some(seen + STOP_TIMEOUT));
    let expired = expiry.expired(mirror.cluster(), seen + STOP_TIMEOUT);
    let [(name, claim)] = &expired[..] else {
        panic!("{expired:?}");
    };
    leader.expire_claim(name, claim).await.unwrap();
    while mirror.cluster().claims.contains_key(&db) {
        mirror.changed().await;
    }
}

async fn claim_without_a_stop_timeout_never_expires(server: Server) {
    let registry = server.registry().await;
    let one = join(&registry, "m1").await;
    let (_, db, hash) = assigned_to("m1", &one).await;
    let claim = one
        .claim(&db, Some(&launched(hash)), Duration::MAX, OwnClaim::None)
        .await;
    assert!(matches!(claim, Ok(ClaimOutcome::Held(_))), "{claim:?}");
    one.leave().await.unwrap();
    let cluster = registry.mirror().await.cluster().clone();
    let mut expiry = ClaimExpiry::default();
    let year = Duration::from_secs(365 * 24 * 3600);
    for years in 1..100 {
        assert!(expiry.expired(&cluster, years * year).is_empty());
    }
}

async fn machine_that_returns_keeps_its_claim(server: Server) {
    let registry = server.registry().await;
    let (one, two) = (join(&registry, "m1").await, join(&registry, "m2").await);
    let (leader, db, hash) = assigned_to("m2", &one).await;
    claim_db(&two, hash, OwnClaim::None).await;
    two.leave().await.unwrap();
    let cluster = registry.mirror().await.cluster().clone();
    let mut expiry = ClaimExpiry::default();
    expiry.expired(&cluster, Duration::ZERO);
    let expired = expiry.expired(&cluster, STOP_TIMEOUT);
    assert_eq!(expired.len(), 1);
    // the machine returns after the leader has read the records
    let back = join(&registry, "m2").await;
    for (unit, claim) in &expired {
        leader.expire_claim(unit, claim).await.unwrap();
    }
    assert!(back.claims().await.unwrap().contains_key(&db));
}

async fn malformed_claim_excludes_other_machines(server: Server) {
    let registry = server.registry().await;
    let (one, two) = (join(&registry, "m1").await, join(&registry, "m2").await);
    let (mut leader, db, hash) = assigned_to("m1", &one).await;
    claim_db(&one, hash, OwnClaim::None).await;
    let malformed = ClaimOutcome::Malformed(format!("{PREFIX}claim/db.service"));

    server.put("claim/db.service", "!").await;
    let claim = claim_db(&one, hash, OwnClaim::None).await;
    assert_eq!(
        claim, malformed,
        "a machine that does not run the unit cannot know who does"
    );
    let claim = claim_db(&one, hash, OwnClaim::InUse(1)).await;
    assert!(matches!(claim, ClaimOutcome::Held(_)), "{claim:?}");

    server.put("claim/db.service", "!").await;
    leader.commit(&[move_unit(hash)]).await.unwrap();
    let claim = claim_db(&two, hash, OwnClaim::None).await;
    assert_eq!(claim, malformed);
    one.release(&db).await.unwrap();
    let claim = claim_db(&two, hash, OwnClaim::None).await;
    assert!(matches!(claim, ClaimOutcome::Held(_)), "{claim:?}");
}

/// Assigns `db.service` to a machine.
async fn assigned_to(machine: &str, member: &Membership) -> (Leadership, UnitName, Hash) {
    let mut leader = lead(member).await;
    let hash = file("db").hash();
    let assigned = assign("db.service", machine, hash);
    leader.commit(&[assigned]).await.unwrap();
    (leader, unit("db.service"), hash)
}

/// Claims `db.service` for a machine.
async fn claim_db(member: &Membership, hash: Hash, own: OwnClaim) -> ClaimOutcome {
    let (db, assignment) = (unit("db.service"), launched(hash));
    let claim = member
        .claim(&db, Some(&assignment), STOP_TIMEOUT, own)
        .await;
    claim.unwrap()
}

/// Moves `db.service` from `m1` to `m2`.
fn move_unit(hash: Hash) -> Change {
    Change::Move {
        unit: unit("db.service"),
        from: id("m1"),
        to: id("m2"),
        assignment: launched(hash),
        reason: EvictionReason::NotDesired,
        order_removal: true,
    }
}
