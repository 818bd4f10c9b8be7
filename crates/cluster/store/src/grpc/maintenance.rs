//! The Maintenance service: status and alarms.

use tonic::{Request, Response, Status};

use super::Api;
use crate::proto::etcdserverpb::alarm_request::AlarmAction;
use crate::proto::etcdserverpb::maintenance_server::Maintenance;
use crate::proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, StatusRequest, StatusResponse,
};

/// The etcd version of the API, by which clients choose their requests.
const ETCD_VERSION: &str = "3.4.0";

#[tonic::async_trait]
impl Maintenance for Api {
    /// The only alarm is `NOSPACE`, when the quota is exceeded.
    async fn alarm(
        &self,
        request: Request<AlarmRequest>,
    ) -> Result<Response<AlarmResponse>, Status> {
        let alarms = self.alarms();
        match request.into_inner().action() {
            AlarmAction::Activate => {
                return Err(Status::unimplemented(
                    "the embedded store raises its alarms itself",
                ));
            }
            AlarmAction::Deactivate => self.node.quota.disarm(),
            AlarmAction::Get => {}
        }
        let header = self.node.header_now();
        Ok(Response::new(AlarmResponse { header, alarms }))
    }

    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let leadership = *self.node.leadership.borrow();
        let raft_index = self.node.applied();
        let size = self.file_size();
        Ok(Response::new(StatusResponse {
            header: self.node.header_now(),
            version: ETCD_VERSION.to_owned(),
            db_size: size,
            leader: leadership.leader.unwrap_or(0),
            raft_index,
            raft_term: leadership.term,
            raft_applied_index: raft_index,
            errors: self.alarms().iter().map(|_| "NOSPACE".to_owned()).collect(),
            db_size_in_use: size,
            is_learner: !self.is_voter(),
        }))
    }
}

impl Api {
    fn is_voter(&self) -> bool {
        let roles = self.node.roles.borrow();
        roles.voters.contains(&self.node.member.identity.member_id)
    }

    fn alarms(&self) -> Vec<AlarmMember> {
        let exceeded = *self.node.quota.exceeded().borrow();
        let no_space = AlarmMember {
            member_id: self.node.member.identity.member_id,
            alarm: AlarmType::Nospace.into(),
        };
        exceeded.then_some(no_space).into_iter().collect()
    }

    /// The size of the database file in bytes.
    fn file_size(&self) -> i64 {
        let metadata = self
            .node
            .member
            .file
            .as_ref()
            .and_then(|file| file.metadata().ok());
        metadata.map_or(0, |metadata| metadata.len().cast_signed())
    }
}
