//! The connections to the other members.

mod connection;
mod grpc;
mod snapshot;

use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use raft::eraftpb::{ConfState, Message};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::Status;

use crate::members::Members;
use crate::proto::peerpb::{Member, peer_message};
use crate::state::State;

pub(crate) use connection::{channel, endpoint_channel, register};
pub(crate) use grpc::GrpcPeers;
pub(crate) use snapshot::{add_part, snapshot_parts};

/// Sends messages to other members. A message may be lost; raft repeats what matters.
pub(crate) trait Peers: Send + Sync {
    /// Sends messages in order.
    fn send(&self, to: u64, messages: Vec<peer_message::Kind>);
    /// Sends a snapshot and the message that announces it. Returns whether it has arrived.
    fn send_snapshot(&self, to: u64, message: Message, state: State) -> BoxFuture<'static, bool>;
    /// Changes the known members and their addresses. Those that were removed stay known while they
    /// have a role: most of the voters must agree to the end of their own votes.
    fn set_members(&self, members: &Members, roles: &ConfState);
    /// Learns the address of a member that has sent something.
    fn learn(&self, member: &Member);
    /// Tells the others that this member has another address.
    fn set_registration(&self, _: &Member) {}
}

/// No other members.
pub(crate) struct NoPeers;

impl Peers for NoPeers {
    fn send(&self, _: u64, _: Vec<peer_message::Kind>) {}

    fn send_snapshot(&self, _: u64, _: Message, _: State) -> BoxFuture<'static, bool> {
        Box::pin(std::future::ready(false))
    }

    fn set_members(&self, _: &Members, _: &ConfState) {}

    fn learn(&self, _: &Member) {}
}

/// An open connection to a member.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Connection for S {}

/// Opens a connection to a member, by its name and address. The name is empty if any member may
/// answer.
pub type Connect = Arc<
    dyn Fn(String, String) -> BoxFuture<'static, io::Result<Box<dyn Connection>>> + Send + Sync,
>;

/// The answers to one request.
pub(crate) type ResponseStream<T> = BoxStream<'static, Result<T, Status>>;
