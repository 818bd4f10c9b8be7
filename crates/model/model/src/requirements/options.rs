//! The table of the options of `[X-Fleet]`. Any other option is an error when a unit is submitted.
//!
//! A row is `CONSTANT "Name": Type = "default", release, [properties];` with its help above it.
//! `release` has added the option. The types are in [`values`], and [`Property`] explains the
//! properties. The string before a block of rows is their link in the reference.
//! `UPDATE=1 cargo test -p model` copies the table to the reference.

use super::option::{FleetOption, Property, Typed};
use super::values::{self, ValueType};
use crate::Release;

/// The section's name in a unit file.
pub const SECTION: &str = "X-Fleet";

macro_rules! options {
    ($($link:literal {$(
        $(#[doc = $help:literal])+
        $id:ident $name:literal: $type:ident $(= $default:literal)?, $since:ident, [$($property:ident),*];
    )+})+) => {
        $($($(#[doc = $help])+ pub const $id: &str = $name;)+)+

        /// The options with their parsers, for [`Section::get`](super::section::Section::get).
        pub(super) mod typed {
            use super::{FleetOption, Property, Release, Typed, ValueType, values};

            $($(pub(in super::super) const $id: &Typed<<values::$type as ValueType>::Parsed> = &Typed {
                option: FleetOption {
                    name: $name,
                    help: concat!($($help),+).trim_ascii(),
                    link: $link,
                    syntax: values::$type::SYNTAX,
                    default: concat!($($default)?),
                    since: Release::$since,
                    properties: &[$(Property::$property),*],
                },
                parse: values::$type::parse,
            };)+)+
        }

        /// All options, in the order of the reference.
        pub static OPTIONS: &[&FleetOption] = &[$($(&typed::$id.option,)+)+];
    };
}

options! {
    "#requirements" {
        /// the only machine that may run the unit
        MACHINE_ID "MachineID": Machine, V1_0, [Places, Quoted];
        /// metadata that the machine must have
        MACHINE_METADATA "MachineMetadata": KeyValue, V1_0, [Places, Selects, Quoted, CheckedEarly];
        /// units that must be on the same machine
        MACHINE_OF "MachineOf": Units, V1_0, [Places, NamesUnits, Quoted];
        /// units that must be on other machines
        CONFLICTS "Conflicts": Units, V1_0, [Places, NamesUnits, Quoted];
        /// units that leave the machine for this one
        REPLACES "Replaces": Units, V1_0, [Places, NamesUnits, Quoted];
        /// runs the unit on every machine that meets its requirements
        GLOBAL "Global": Boolean = "no", V1_0, [Places, Quoted, CheckedEarly];
        /// an early name of `MachineID=`
        LEGACY_MACHINE_ID "X-ConditionMachineID": Machine, V1_0, [Places, Quoted];
        /// an early name of `MachineID=`
        LEGACY_BOOT_ID "X-ConditionMachineBootID": Machine, V1_0, [Places, Quoted];
        /// an early name of `MachineMetadata=`
        LEGACY_METADATA "X-ConditionMachineMetadata": KeyValue, V1_0, [Places, Selects, Quoted, CheckedEarly];
        /// an early name of `MachineOf=`
        LEGACY_MACHINE_OF "X-ConditionMachineOf": Units, V1_0, [Places, NamesUnits, Quoted];
        /// an early name of `Conflicts=`
        LEGACY_CONFLICTS "X-Conflicts": Units, V1_0, [Places, NamesUnits, Quoted];
        /// an expression that the machine's metadata must satisfy
        CONSTRAINT "Constraint": Expression, V1_0, [Places, Selects];
        /// the most instances of the template on one machine
        MAX_PER_MACHINE "MaxPerMachine": Count, V1_0, [Places];
    }
    "#reservations" {
        /// memory that must be unreserved; by default the unit's limit
        MEMORY_RESERVATION "MemoryReservation": Size, V1_0, [Places];
        /// CPU time that must be unreserved; by default the unit's limit
        CPU_RESERVATION "CPUReservation": Percentage, V1_0, [Places];
    }
    "#preferences" {
        /// prefers machines for which an expression is true
        PREFER "Prefer": Weighted, V1_0, [Places, Selects];
        /// prefers machines for which an expression is false
        AVOID "Avoid": Weighted, V1_0, [Places, Selects];
        /// spreads instances over the values of a key of metadata
        SPREAD "Spread": Weighted, V1_0, [Places];
        /// prefers machines with few units that match a pattern
        AVOID_UNITS "AvoidUnits": Weighted, V1_0, [Places, NamesUnits];
    }
    "#number-of-instances" {
        /// how many instances of a template `apply` starts
        INSTANCES "Instances": Instances, V1_0, [Places, Literal];
    }
    "../guides/files.md" {
        /// files and directories that travel with a service
        FILES "Files": Paths, V1_2, [Reloads];
        /// the digest of the unit's files
        FILES_VERSION "FilesVersion": Text, V1_2, [Reloads, Generated];
    }
    "../guides/procfile.md#the-project" {
        /// a directory that `apply` ships as `app`, or builds into the image of a container
        PROJECT "Project": Directory, V1_6, [Reloads, AllMachines, Literal, Resets];
    }
    "#ports" {
        /// a port on which the unit listens
        PORT "Port": Port, V1_1, [];
        /// ports that the cluster's network leaves open to everyone, or to the networks after an `@`; a list
        PUBLIC_PORT "PublicPort": PublicPorts, V1_4, [AllMachines, Resets];
    }
    "../guides/https.md" {
        /// host names, each with an optional path, at which the front serves `Port=http:`; a list
        DOMAIN "Domain": Domains, V1_4, [AllMachines, Resets, CheckedEarly];
        /// which instance gets a request: `local`, `strict-local`, `spread` or `sticky`
        DOMAIN_BALANCE "DomainBalance": Balance = "local", V1_5, [AllMachines];
        /// `grpc`: the front speaks HTTP/2 to the unit
        DOMAIN_PROTOCOL "DomainProtocol": SpeaksGrpc = "http", V1_5, [AllMachines];
        /// the set, or the service without a set, whose host names the unit takes over
        DOMAIN_FROM "DomainFrom": Owner, V1_6, [AllMachines, Literal, Resets];
    }
    "#when-the-machine-is-lost" {
        /// how long the unit waits for its lost machine
        MOVE_DELAY "MoveDelaySec": Seconds = "0", V1_0, [Places];
        /// the unit waits until its lost machine is back or forgotten
        STICKY "Sticky": Boolean = "no", V1_0, [Places, Selects, CheckedEarly];
    }
    "#volumes" {
        /// what becomes of the data in a move: `local`, `scratch`, `follow` or `replicate`
        VOLUME_MODE "VolumeMode": VolumeMode, V1_3, [Restarts, Resets, CheckedEarly];
        /// a further volume: a directory that has only the unit's data
        VOLUME_PATH "VolumePath": DataDirectory, V1_3, [Resets, CheckedEarly];
        /// the space that each machine reserves; required by `replicate`, at least 256M
        VOLUME_SIZE "VolumeSize": VolumeSize, V1_3, [Resets, CheckedEarly];
        /// instances and versions of the unit may use the volume at the same time, on one machine
        VOLUME_SHARED "VolumeShared": Boolean = "no", V1_6, [AllMachines, Literal];
        /// the most writes, in seconds, that a replica may lack for the unit to start on it by itself
        VOLUME_MAX_LOSS "VolumeMaxLossSec": Seconds = "30s", V1_3, [Resets, CheckedEarly];
        /// for how long machines keep the data that a failover or a restore has set aside
        VOLUME_KEEP_REPLACED "VolumeKeepReplacedSec": Seconds, V1_5, [AllMachines, Resets, CheckedEarly];
    }
    "../guides/backup.md#back-up-volumes" {
        /// a calendar time of a backup, or `deployment`; a list
        VOLUME_BACKUP "VolumeBackup": BackupTime, V1_3, [Resets, CheckedEarly];
        /// a shell command whose output is backed up in place of the files; a failure in a pipeline counts
        VOLUME_DUMP "VolumeDump": Command, V1_3, [Resets];
        /// a calendar time at which the latest backup is read back; a list
        VOLUME_VERIFY "VolumeVerify": CalendarTime, V1_4, [AllMachines, Resets, CheckedEarly];
    }
    "#when-the-unit-is-moved" {
        /// `start-first`: a moved unit keeps running until it is ready on the new machine
        MOVE_ORDER "MoveOrder": StartsFirst = "stop-first", V1_0, [Places];
    }
    "#before-a-planned-stop" {
        /// how long before a planned stop the unit leaves names and endpoints
        STOP_DELAY "StopDelaySec": Seconds, V1_2, [];
    }
    "#when-the-unit-is-updated" {
        /// `start-first`: the new version serves before the old one stops; `blue-green`: all instances switch at once; both include `MoveOrder=`
        UPDATE_ORDER "UpdateOrder": UpdateOrder = "stop-first", V1_4, [AllMachines, Literal];
        /// how many units are updated at a time
        UPDATE_PARALLELISM "UpdateParallelism": Count = "1", V1_0, [];
        /// how long a ready unit must run before the next follows; at most 10min
        UPDATE_SETTLE "UpdateSettleSec": SettleTime = "10s", V1_0, [];
        /// how long a unit may take to stop and become ready; `infinity` or 0 for no limit
        UPDATE_TIMEOUT "UpdateTimeoutSec": TimeLimit, V1_2, [AllMachines];
        /// `reload`: new files need only `ExecReload=`
        UPDATE_MODE "UpdateMode": UpdateMode = "restart", V1_2, [AllMachines];
        /// `no`: `apply` leaves the unit alone if it is down and unchanged, and does not fail for it
        UPDATE_RETRY "UpdateRetry": Boolean = "yes", V1_7, [AllMachines];
    }
    "#a-new-password-of-a-server" {
        /// a server whose new password locks the unit out; a list
        LOGS_IN_TO "LogsInTo": Unit, V1_4, [AllMachines, NamesUnits];
    }
    "#the-last-ready-instance" {
        /// how many ready instances a planned stop must leave
        MIN_READY "MinReady": Count, V1_3, [AllMachines];
    }
    "../guides/jobs.md#running-jobs" {
        /// how long a running job may delay an update or a move
        WAIT_FOR_JOB "WaitForJobSec": Seconds = "1h", V1_1, [];
    }
    "../guides/health-checks.md" {
        /// a URL or a command that shows whether the unit is ready
        HEALTH_CHECK "HealthCheck": Probe, V1_2, [AllMachines, Resets];
        /// the host name that an HTTP check sends, in place of the host name in its URL
        HEALTH_CHECK_HOST "HealthCheckHost": HostName, V1_6, [AllMachines, Resets];
        /// the highest status with which an HTTP check passes
        HEALTH_CHECK_MAX_STATUS "HealthCheckMaxStatus": HttpStatus = "399", V1_6, [AllMachines, Resets];
        /// time between checks, from 100ms to 1d
        HEALTH_CHECK_INTERVAL "HealthCheckIntervalSec": Period = "5s", V1_2, [Resets];
        /// a check that takes longer fails, and its processes are killed
        HEALTH_CHECK_TIMEOUT "HealthCheckTimeoutSec": Period = "2s", V1_2, [Resets];
        /// time for the active unit to pass its first check
        HEALTH_CHECK_START "HealthCheckStartSec": StartPeriod = "90s", V1_2, [Resets];
        /// failures in a row that make the unit unhealthy
        HEALTH_CHECK_FAILURES "HealthCheckFailures": Count = "3", V1_2, [Resets];
        /// `report`: an unhealthy unit is neither restarted nor moved
        HEALTH_CHECK_ACTION "HealthCheckAction": OnlyReports = "restart", V1_2, [Resets];
    }
    "#when-the-unit-keeps-failing" {
        /// failures in a row after which the unit moves
        RESCHEDULE_AFTER "RescheduleAfter": Count, V1_0, [Places];
    }
    "#fenced-units" {
        /// the unit never runs twice, even when its machine is cut off
        FENCE "Fence": Boolean = "no", V1_0, [Restarts, Places, CheckedEarly];
    }
    "#an-address-of-its-own" {
        /// an IP address that follows the unit
        ADDRESS "Address": Address, V1_1, [Restarts, AllMachines, Places];
    }
    "../guides/connect-services.md#who-can-use-the-cluster-dns" {
        /// lets the unit use the cluster DNS; by default if it mentions `fleet.internal`
        RESOLVE_NAMES "ResolveNames": Boolean, V1_2, [Restarts, CheckedEarly];
    }
    "../guides/connect-services.md#a-name-for-the-primary" {
        /// a further name, and the URL or command that an instance must pass to have it; a list
        NAME_CHECK "NameCheck": NamedProbe, V1_6, [AllMachines, Resets];
    }
    "../guides/containers.md#implied-options" {
        /// the earliest version of podman that the machine must have
        PODMAN_VERSION "PodmanVersion": PodmanVersion, V1_2, [Literal];
        /// the name of the unit's Quadlet
        QUADLET "Quadlet": Quadlet, V1_2, [Restarts, Literal, Generated];
        /// another Quadlet that the source names
        QUADLET_USES "QuadletUses": Text, V1_2, [Restarts, Generated];
        /// the image of a Quadlet with its digest
        IMAGE_VERSION "ImageVersion": Text, V1_2, [Restarts, Generated];
    }
    "../guides/containers.md#without-a-registry" {
        /// `podman` or `docker`: fleetctl sends the image from this computer
        IMAGE_FROM "ImageFrom": Engine, V1_4, [AllMachines, Literal, Resets];
        /// the digest of the layers of that image
        IMAGE_FILES "ImageFiles": Digest, V1_4, [Restarts, AllMachines, Literal, Generated];
    }
    "../guides/namespaces.md" {
        /// the namespace of the unit
        NAMESPACE "Namespace": Namespace, V1_3, [Restarts, AllMachines, Literal, Generated];
    }
    "../guides/variables.md#pass-a-secret-as-a-file" {
        /// the version of a credential that the unit gets
        CREDENTIAL_VERSION "CredentialVersion": CredentialVersion, V1_0, [Restarts, Generated];
    }
}

/// The option with this name.
pub fn option(name: &str) -> Option<&'static FleetOption> {
    OPTIONS.iter().copied().find(|option| option.name == name)
}

/// Whether there is an option with this name and property.
pub fn option_is(name: &str, property: Property) -> bool {
    option(name).is_some_and(|option| option.is(property))
}
