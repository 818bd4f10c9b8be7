//! Compares a directory of unit files with the cluster.
//!
//! | file | content |
//! |---|---|
//! | `desired` | the units that a directory describes, and their desired states |
//! | `activation` | units that are started by systemd |
//! | `separated` | units that name one another and may run on different machines |
//! | `unmanaged` | instances that systemd creates, and that an update does not restart |
//! | `plan` | what changes in the cluster |
//! | `instances` | the numbered instances of a template |
//! | `table` | the plan as the operator sees it |

mod activation;
mod desired;
mod instances;
mod plan;
mod separated;
mod table;
mod unmanaged;

use desired::DesiredUnit;
pub(crate) use desired::{DesiredUnitError, desired_units};
pub(crate) use instances::{instance, instance_number};
pub(crate) use plan::{Change, Plan, PlanOptions, PlannedUnit, PutChange, plan};
pub(crate) use separated::separated_units;
pub(crate) use table::{format_plan, summarize};
pub(crate) use unmanaged::outdated_instances;
