//! The objects of the HTTP API v2: the requests that fleet 1.0 does not have.
//!
//! `docs/reference/api.md` describes the requests.

mod alarms;
mod ca_replacement;
mod capabilities;
mod check;
mod cluster;
mod content;
mod credential;
mod deployment;
mod event;
pub mod exec;
mod explanation;
mod extensible;
mod front;
mod journal;
mod load;
mod machine;
mod member_report;
pub mod naming;
mod network;
mod operation;
mod order;
mod overrides;
mod paths;
mod problem;
mod progress;
mod proposal;
mod quadlet;
mod reboot;
mod rollout;
mod run;
mod simulation;
mod sticky;
mod timers;
mod traffic;
mod undo;
mod unit;
mod usage;
mod variable;
mod volume;
mod volume_candidates;

pub use alarms::{AlarmFormat, AlarmStatus, AlarmTarget};
pub use ca_replacement::{RenewedUser, ReplaceCaRequest, ReplaceCaResponse, missed_ca_replacement};
pub use capabilities::{Capabilities, Unsupported};
pub use check::{CheckRequest, CheckResult, CheckedAddress, CheckedFile, FileProblem};
pub use cluster::{
    BackupSummary, CaReplacement, ClusterStatus, DEFAULT_CLUSTER_PORT, JoinRequest, JoinResponse,
    LeaseBound, Member, RecoverStatus, RenewalRequest, Role, SignInLink, SignInRequest, StoreRole,
    Token, TokenRequest, User, UserRequest, UserResponse, missed_new_members,
};
pub use content::{
    CONTENTS_PER_REQUEST, ManifestCopies, MissingContent, Upload, describe_missing_copies,
};
pub use credential::{Credential, CredentialChange, NewCredential, PutCredentials};
pub use deployment::{
    ApplyRequest, Deployment, DeploymentCredential, DeploymentUnit, Difference, DirectoryFile,
    Plan, PromoteRequest, Set, SetDiff, UndoRequest,
};
pub use event::{Event, Revision};
pub use explanation::{Explanation, FenceClaim, MachineFit, Refusal};
pub use extensible::Extensible;
pub use front::{DomainStatus, FrontMachine, FrontSettings, FrontStatus, SiteChange, WebUi};
pub use journal::{JournalLine, JournalRequest, UnitReport};
pub use load::{Disk, Figures, Load, MachineLoad, MemoryLimit, Pressure, Sample, Space, UnitLoad};
pub use machine::{
    Cordon, FenceOutcome, FenceTest, Instability, LostMachine, MachineStatus, MachineSummary,
    PoweredOff,
};
pub use member_report::{DiskState, Link, LinkState, MemberReport, ReportRequest};
pub use model::endpoints::Endpoint;
pub use model::names::{NamedUnit, Resolution};
pub use network::{NetworkMachine, NetworkRequest, NetworkStatus};
pub use operation::{
    Operation, OperationStep, OperationWait, Rebalancing, ScaleRequest, Scaled, StopWait, WaitKind,
};
pub use order::{OrderRequest, OrderResponse};
pub use overrides::{Override, Overrides};
pub use paths::{OpenPort, PathCheck, PathProblem, PreferredNetwork};
pub use problem::{Problem, ProblemKind, Problems, Recheck, Severity};
pub use proposal::Proposal;
pub use quadlet::{ImageRequest, ImageStatus, PullState, QuadletCheckRequest};
pub use reboot::{Reboot, RebootRequest};
pub use rollout::{Rollout, RolloutFailure, RolloutUnit, UnitVersion};
pub use run::UnitRun;
pub use simulation::{PlannedMove, Rebalance, RetainedUnit, Simulation, SimulationRequest};
pub use sticky::StickyUnit;
pub use timers::{Timer, Timers};
pub use traffic::{RequestCounts, Traffic, Visit};
pub use undo::{UndoneUnit, UnitUndo, UnitUndoRequest};
pub use unit::{
    FailedAttempt, MachineUnitState, MoveRequest, Orphan, PutResult, PutResults, PutUnits,
    UnitAddress, UnitHealth, UnitStatus, UnitSummary, WatchUnits,
};
pub use usage::{UnitUsage, Usage};
pub use variable::{Variable, VariablesRequest};
pub use volume::{
    BackupTarget, Volume, VolumeAction, VolumeBackup, VolumeReplica, VolumeReply, VolumeRequest,
    VolumeState, Volumes,
};
pub use volume_candidates::{VolumeCandidate, VolumeCandidates};

/// The message of status 503 while the embedded store does not answer.
pub const STORE_UNAVAILABLE: &str = "the cluster's store does not answer";

// serde passes references.
#[allow(clippy::trivially_copy_pass_by_ref)]
fn is_zero(number: &u64) -> bool {
    *number == 0
}
