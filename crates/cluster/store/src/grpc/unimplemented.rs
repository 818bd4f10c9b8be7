//! Responses for the parts of etcd's API that the store does not implement: status `Unimplemented`
//! with an explanation.

/// Prefixes of unimplemented paths, with an explanation.
const UNIMPLEMENTED: &[(&str, &str)] = &[
    (
        "/etcdserverpb.Auth/",
        "the embedded store has no users and roles; protect its address, or use an etcd cluster",
    ),
    (
        "/etcdserverpb.Cluster/Member",
        "members of the embedded store join and leave by themselves",
    ),
    (
        "/etcdserverpb.KV/RangeStream",
        "the embedded store does not stream ranges; use Range with a limit",
    ),
    (
        "/etcdserverpb.Maintenance/Defragment",
        "the embedded store reuses the free space in its file; there is nothing to defragment",
    ),
    (
        "/etcdserverpb.Maintenance/Snapshot",
        "the embedded store does not stream its file; use \"fleetctl cluster backup\"",
    ),
    (
        "/etcdserverpb.Maintenance/",
        "the embedded store does not offer this; it has Status and Alarm",
    ),
    (
        "/v3lockpb.Lock/",
        "the embedded store has no lock service; clients can lock with a lease",
    ),
    (
        "/v3electionpb.Election/",
        "the embedded store has no election service; clients can elect with a lease",
    ),
];

/// Implemented paths that match a prefix in [`UNIMPLEMENTED`].
const IMPLEMENTED: &[&str] = &[
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Maintenance/Alarm",
];

pub(crate) fn unimplemented_reason(path: &str) -> Option<&'static str> {
    if IMPLEMENTED.contains(&path) {
        return None;
    }
    UNIMPLEMENTED
        .iter()
        .find(|(start, _)| path.starts_with(start))
        .map(|(_, why)| *why)
}
