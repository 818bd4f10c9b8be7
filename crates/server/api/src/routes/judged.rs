//! Tests that no route changes something without passing the policy.
//!
//! A handler that takes a `Judge` also asks it: the compiler reports an argument that is not used.

use api_types::v2::Role;

use crate::judge::Judge;

/// Routes that only answer a question, although their method is `POST`.
const QUESTIONS: &str = "check_conditions check_paths check_quadlets check_units connect_for_check download \
    get_member_report inspect_backup list_image_volumes listen_for_check read_journal simulate test_alarms \
    test_fence visit_domains watch_units";

/// Routes that change no unit, volume or machine, each with the reason.
const WITHOUT_EFFECTS: [(&str, &str); 10] = [
    (
        "begin_upload",
        "files have no effect until a unit names them",
    ),
    ("upload", "the same"),
    ("pull_image", "nor has an image"),
    ("build_image", "the same"),
    ("note_refusal", "it only marks the history of a set"),
    ("delete_set", "the set has no units"),
    ("cancel_reboot", "it only prevents effects"),
    ("run_command", "the cluster does not see into programs"),
    ("create_sign_in_link", "the link gives no new rights"),
    (
        "join",
        "its token is the permission, and running units stay where they are",
    ),
];

/// Routes for the cluster as a whole. Their effect is what their names say, so all that remains of the
/// policy is its refusal of limited users, which the router applies.
const FOR_THE_CLUSTER: &str = "change_site create_token disable_alarms disable_network enable_alarms \
    enable_network open_volume_session prefer_network put_user recover relay_alarm \
    renew_certificate renew_user replace_ca restore revoke_tokens set_backup_target set_front set_strictness";

#[test]
fn every_writing_route_is_judged() {
    let routes = super::all().into_iter().flat_map(|(_, routes)| routes);
    for route in routes.filter(|route| !route.method.is_safe()) {
        let name = route.signature.name;
        let is_among = |names: &str| names.split(' ').any(|listed| listed == name);
        let reasons = [
            route.signature.takes::<Judge>(),
            is_among(QUESTIONS),
            WITHOUT_EFFECTS.iter().any(|(listed, _)| *listed == name),
            is_among(FOR_THE_CLUSTER) && route.role == Role::Admin && route.limit.is_none(),
        ];
        let count = reasons.into_iter().filter(|holds| *holds).count();
        assert_eq!(
            count, 1,
            "{name} must either take a Judge, or be in one list of this file"
        );
    }
}
