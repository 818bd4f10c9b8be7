//! Converts errors to gRPC statuses with etcd's codes (etcd 3.4, `etcdserver/api/v3rpc/rpctypes`).

use tonic::{Code, Status};

use crate::node::ProposeError;
use crate::state::RequestError;

impl From<RequestError> for Status {
    fn from(error: RequestError) -> Self {
        Self::new(code(error), error.to_string())
    }
}

impl From<ProposeError> for Status {
    fn from(failure: ProposeError) -> Self {
        match failure {
            ProposeError::Refused(error) => error.into(),
            ProposeError::Stopped | ProposeError::TimedOut | ProposeError::LeaderChanged => {
                Self::unavailable(failure.to_string())
            }
        }
    }
}

fn code(error: RequestError) -> Code {
    match error {
        RequestError::EmptyKey
        | RequestError::KeyNotFound
        | RequestError::ValueProvided
        | RequestError::LeaseProvided
        | RequestError::TooManyOps
        | RequestError::DuplicateKey
        | RequestError::InvalidSortOption
        | RequestError::RequestTooLarge
        | RequestError::Unencodable => Code::InvalidArgument,
        RequestError::NoSpace | RequestError::AnswerTooLarge => Code::ResourceExhausted,
        RequestError::Compacted | RequestError::FutureRevision | RequestError::LeaseTtlTooLarge => {
            Code::OutOfRange
        }
        RequestError::LeaseNotFound => Code::NotFound,
        RequestError::LeaseExists => Code::FailedPrecondition,
    }
}
