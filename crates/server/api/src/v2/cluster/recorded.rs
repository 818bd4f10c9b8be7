//! The part of the cluster's status that needs the records.

use api_types::v2::{
    ClusterStatus, FrontStatus, ManifestCopies, Problem, ProblemKind, Recheck, Volume,
};
use tokio::time::timeout;

use super::diagnose::Diagnosis;
use crate::Api;
use crate::error::ApiError;
use crate::reach::Reach;
use crate::v2::problems::Scope;

/// Maximum time for the records.
const LIMIT: std::time::Duration = std::time::Duration::from_secs(4);

#[derive(Default)]
pub(super) struct Recorded {
    missing_copies: Vec<ManifestCopies>,
    volumes_at_risk: Vec<Volume>,
    front: Option<FrontStatus>,
    alarm_failure: Option<String>,
    strict: bool,
    problems: Vec<Problem>,
}

impl Recorded {
    /// Reads this part of the status. If the records do not arrive, it reports that as a fault,
    /// because an empty list would look like a healthy cluster.
    pub(super) async fn read(
        api: &Api,
        reach: &Reach,
        status: &ClusterStatus,
        diagnosis: Diagnosis,
    ) -> Recorded {
        let unfinished = match diagnosis {
            Diagnosis::Now => api.recheck(Scope::default(), Recheck::All).await,
            Diagnosis::Recent => None,
        };
        let failures = diagnosis::status::tolerated_failures(status).unwrap_or(1);
        let cause = match timeout(LIMIT, Recorded::try_read(api, reach, failures)).await {
            Ok(Ok(mut recorded)) => {
                recorded.problems.extend(unfinished);
                return recorded;
            }
            Ok(Err(error)) => error.message,
            Err(_) => "the records do not arrive in time".to_owned(),
        };
        let problem =
            ProblemKind::Store.fault(format!("Units and volumes cannot be checked: {cause}."));
        Recorded {
            problems: vec![problem],
            ..Recorded::default()
        }
    }

    async fn try_read(api: &Api, reach: &Reach, failures: usize) -> Result<Recorded, ApiError> {
        let (copies, volumes, problems, front, alarm_failure, strict) = tokio::join!(
            api.manifest_copies(),
            api.all_volumes(),
            api.problems(Scope::default(), reach, failures),
            super::front::diagnose(api, reach),
            super::alarms::failure(api),
            api.is_strict(),
        );
        let (mut missing_copies, mut volumes_at_risk) = (copies?, volumes?);
        missing_copies.retain(|copies| {
            let mut units = copies.units.iter().chain(&copies.earlier_versions);
            copies.lacks_copies() && units.all(|unit| reach.contains(unit))
        });
        volumes_at_risk.retain(|volume| {
            let is_at_risk = volume.may_wait_after(failures)
                || (volume.stays_behind() && !volume.sticky)
                || !volume.problems.is_empty();
            is_at_risk && reach.contains_volume(volume)
        });
        Ok(Recorded {
            missing_copies,
            volumes_at_risk,
            front,
            alarm_failure,
            strict: strict?,
            problems: problems?,
        })
    }

    pub(super) fn add_to(self, status: &mut ClusterStatus) {
        status.missing_copies = self.missing_copies;
        status.volumes_at_risk = self.volumes_at_risk;
        status.front = self.front;
        status.alarm_failure = self.alarm_failure;
        status.strict = self.strict;
        status.diagnosis.extend(self.problems);
    }
}
