//! The Cluster service: the list of members.

use tonic::{Request, Response, Status};

use super::Api;
use crate::proto::etcdserverpb::cluster_server::Cluster;
use crate::proto::etcdserverpb::{Member, MemberListRequest, MemberListResponse};
use crate::proto::peerpb;

#[tonic::async_trait]
impl Cluster for Api {
    async fn member_list(
        &self,
        _: Request<MemberListRequest>,
    ) -> Result<Response<MemberListResponse>, Status> {
        let local = &self.node.member;
        let mut members: Vec<_> = {
            let known = self.node.members.borrow();
            let roles = self.node.roles.borrow();
            let describe = |member: &peerpb::Member| Member {
                id: member.id,
                name: member.name.clone(),
                peer_ur_ls: vec![format!("https://{}", member.address)],
                client_ur_ls: vec![format!("https://{}", member.address)],
                is_learner: !roles.voters.contains(&member.id),
            };
            known.values().map(describe).collect()
        };
        if members.is_empty() {
            members.push(Member {
                id: local.identity.member_id,
                name: local.name.clone(),
                client_ur_ls: local.client_urls.clone(),
                ..Default::default()
            });
        }
        let header = self.node.header_now();
        Ok(Response::new(MemberListResponse { header, members }))
    }
}
