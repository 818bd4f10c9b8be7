//! The table of the options of `[X-Fleet]`. Any other option is an error when a unit is submitted.
//!
//! A row is `CONSTANT "Name": Type = "default", [properties];` with its help above it. The types are
//! in [`values`], and [`Property`] explains the properties. The string before a block of rows is their
//! link in the reference.
//! `UPDATE=1 cargo test -p model` copies the table to the reference.

use super::option::{FleetOption, Property, Typed};
use super::values::{self, ValueType};

/// The section's name in a unit file.
pub const SECTION: &str = "X-Fleet";

macro_rules! options {
    ($($link:literal {$(
        $(#[doc = $help:literal])+
        $id:ident $name:literal: $type:ident $(= $default:literal)?, [$($property:ident),*];
    )+})+) => {
        $($($(#[doc = $help])+ pub const $id: &str = $name;)+)+

        /// The options with their parsers, for [`Section::get`](super::section::Section::get).
        pub(super) mod typed {
            use super::{FleetOption, Property, Typed, ValueType, values};

            $($(pub(in super::super) const $id: &Typed<<values::$type as ValueType>::Parsed> = &Typed {
                option: FleetOption {
                    name: $name,
                    help: concat!($($help),+).trim_ascii(),
                    link: $link,
                    syntax: values::$type::SYNTAX,
                    default: concat!($($default)?),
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
        MACHINE_ID "MachineID": Machine, [Places, Quoted];
        /// metadata that the machine must have
        MACHINE_METADATA "MachineMetadata": KeyValue, [Places, Selects, Quoted, CheckedEarly];
        /// units that must be on the same machine
        MACHINE_OF "MachineOf": Units, [Places, NamesUnits, Quoted];
        /// units that must be on other machines
        CONFLICTS "Conflicts": Units, [Places, NamesUnits, Quoted];
        /// units that leave the machine for this one
        REPLACES "Replaces": Units, [Places, NamesUnits, Quoted];
        /// runs the unit on every machine that meets its requirements
        GLOBAL "Global": Boolean = "no", [Places, Quoted, CheckedEarly];
        /// an early name of `MachineID=`
        LEGACY_MACHINE_ID "X-ConditionMachineID": Machine, [Places, Quoted];
        /// an early name of `MachineID=`
        LEGACY_BOOT_ID "X-ConditionMachineBootID": Machine, [Places, Quoted];
        /// an early name of `MachineMetadata=`
        LEGACY_METADATA "X-ConditionMachineMetadata": KeyValue, [Places, Selects, Quoted, CheckedEarly];
        /// an early name of `MachineOf=`
        LEGACY_MACHINE_OF "X-ConditionMachineOf": Units, [Places, NamesUnits, Quoted];
        /// an early name of `Conflicts=`
        LEGACY_CONFLICTS "X-Conflicts": Units, [Places, NamesUnits, Quoted];
        /// an expression that the machine's metadata must satisfy
        CONSTRAINT "Constraint": Expression, [Places, Selects];
        /// the most instances of the template on one machine
        MAX_PER_MACHINE "MaxPerMachine": Count, [Places];
    }
    "#reservations" {
        /// memory that must be unreserved; by default the unit's limit
        MEMORY_RESERVATION "MemoryReservation": Size, [Places];
        /// CPU time that must be unreserved; by default the unit's limit
        CPU_RESERVATION "CPUReservation": Percentage, [Places];
    }
    "#preferences" {
        /// prefers machines for which an expression is true
        PREFER "Prefer": Weighted, [Places, Selects];
        /// prefers machines for which an expression is false
        AVOID "Avoid": Weighted, [Places, Selects];
        /// spreads instances over the values of a key of metadata
        SPREAD "Spread": Weighted, [Places];
        /// prefers machines with few units that match a pattern
        AVOID_UNITS "AvoidUnits": Weighted, [Places, NamesUnits];
    }
    "#number-of-instances" {
        /// how many instances of a template `apply` starts
        INSTANCES "Instances": Instances, [Places, Literal];
    }
    "../guides/files.md" {
        /// files and directories that travel with a service
        FILES "Files": Paths, [Reloads];
        /// the digest of the unit's files
        FILES_VERSION "FilesVersion": Text, [Reloads, Generated];
    }
    "../guides/procfile.md#the-project" {
        /// a directory that `apply` ships as `app`, or builds into the image of a container
        PROJECT "Project": Directory, [Reloads, Literal, Resets];
    }
    "#ports" {
        /// a port on which the unit listens
        PORT "Port": Port, [];
        /// ports that the cluster's network leaves open to everyone, or to the networks after an `@`; a list
        PUBLIC_PORT "PublicPort": PublicPorts, [Resets];
    }
    "../guides/https.md" {
        /// host names, each with an optional path, at which the front serves `Port=http:`; a list
        DOMAIN "Domain": Domains, [Resets, CheckedEarly];
        /// which instance gets a request: `local`, `strict-local`, `spread` or `sticky`
        DOMAIN_BALANCE "DomainBalance": Balance = "local", [];
        /// `grpc`: the front speaks HTTP/2 to the unit
        DOMAIN_PROTOCOL "DomainProtocol": SpeaksGrpc = "http", [];
        /// the set, or the service without a set, whose host names the unit takes over
        DOMAIN_FROM "DomainFrom": Owner, [Literal, Resets];
    }
    "#when-the-machine-is-lost" {
        /// how long the unit waits for its lost machine
        MOVE_DELAY "MoveDelaySec": Seconds = "0", [Places];
        /// the unit waits until its lost machine is back or forgotten
        STICKY "Sticky": Boolean = "no", [Places, Selects, CheckedEarly];
    }
    "#volumes" {
        /// what becomes of the data in a move: `local`, `scratch`, `follow` or `replicate`
        VOLUME_MODE "VolumeMode": VolumeMode, [Restarts, Resets, CheckedEarly];
        /// a further volume: a directory that has only the unit's data
        VOLUME_PATH "VolumePath": DataDirectory, [Resets, CheckedEarly];
        /// the space that each machine reserves; required by `replicate`, at least 256M
        VOLUME_SIZE "VolumeSize": VolumeSize, [Resets, CheckedEarly];
        /// instances and versions of the unit may use the volume at the same time, on one machine
        VOLUME_SHARED "VolumeShared": Boolean = "no", [Literal];
        /// the most writes, in seconds, that a replica may lack for the unit to start on it by itself
        VOLUME_MAX_LOSS "VolumeMaxLossSec": Seconds = "30s", [Resets, CheckedEarly];
        /// for how long machines keep the data that a failover or a restore has set aside
        VOLUME_KEEP_REPLACED "VolumeKeepReplacedSec": Seconds, [Resets, CheckedEarly];
    }
    "../guides/backup.md#back-up-volumes" {
        /// a calendar time of a backup, or `deployment`; a list
        VOLUME_BACKUP "VolumeBackup": BackupTime, [Resets, CheckedEarly];
        /// a shell command whose output is backed up in place of the files; a failure in a pipeline counts
        VOLUME_DUMP "VolumeDump": Command, [Resets];
        /// a calendar time at which the latest backup is read back; a list
        VOLUME_VERIFY "VolumeVerify": CalendarTime, [Resets, CheckedEarly];
    }
    "#when-the-unit-is-moved" {
        /// `start-first`: a moved unit keeps running until it is ready on the new machine
        MOVE_ORDER "MoveOrder": StartsFirst = "stop-first", [Places];
    }
    "#before-a-planned-stop" {
        /// how long before a planned stop the unit leaves names and endpoints
        STOP_DELAY "StopDelaySec": Seconds, [];
    }
    "#when-the-unit-is-updated" {
        /// `start-first`: the new version serves before the old one stops; `blue-green`: all instances switch at once; both include `MoveOrder=`
        UPDATE_ORDER "UpdateOrder": UpdateOrder = "stop-first", [Literal];
        /// how many units are updated at a time
        UPDATE_PARALLELISM "UpdateParallelism": Count = "1", [];
        /// how long a ready unit must run before the next follows; at most 10min
        UPDATE_SETTLE "UpdateSettleSec": SettleTime = "10s", [];
        /// how long a unit may take to stop and become ready; `infinity` or 0 for no limit
        UPDATE_TIMEOUT "UpdateTimeoutSec": TimeLimit, [];
        /// `reload`: new files need only `ExecReload=`
        UPDATE_MODE "UpdateMode": UpdateMode = "restart", [];
        /// `no`: `apply` leaves the unit alone if it is down and unchanged, and does not fail for it
        UPDATE_RETRY "UpdateRetry": Boolean = "yes", [];
    }
    "#a-new-password-of-a-server" {
        /// a server whose new password locks the unit out; a list
        LOGS_IN_TO "LogsInTo": Unit, [NamesUnits];
    }
    "#the-last-ready-instance" {
        /// how many ready instances a planned stop must leave
        MIN_READY "MinReady": Count, [];
    }
    "../guides/jobs.md#running-jobs" {
        /// how long a running job may delay an update or a move
        WAIT_FOR_JOB "WaitForJobSec": Seconds = "1h", [];
    }
    "../guides/health-checks.md" {
        /// a URL or a command that shows whether the unit is ready
        HEALTH_CHECK "HealthCheck": Probe, [Resets];
        /// the host name that an HTTP check sends, in place of the host name in its URL
        HEALTH_CHECK_HOST "HealthCheckHost": HostName, [Resets];
        /// the highest status with which an HTTP check passes
        HEALTH_CHECK_MAX_STATUS "HealthCheckMaxStatus": HttpStatus = "399", [Resets];
        /// time between checks, from 100ms to 1d
        HEALTH_CHECK_INTERVAL "HealthCheckIntervalSec": Period = "5s", [Resets];
        /// a check that takes longer fails, and its processes are killed
        HEALTH_CHECK_TIMEOUT "HealthCheckTimeoutSec": Period = "2s", [Resets];
        /// time for the active unit to pass its first check
        HEALTH_CHECK_START "HealthCheckStartSec": StartPeriod = "90s", [Resets];
        /// failures in a row that make the unit unhealthy
        HEALTH_CHECK_FAILURES "HealthCheckFailures": Count = "3", [Resets];
        /// `report`: an unhealthy unit is neither restarted nor moved
        HEALTH_CHECK_ACTION "HealthCheckAction": OnlyReports = "restart", [Resets];
    }
    "#when-the-unit-keeps-failing" {
        /// failures in a row after which the unit moves
        RESCHEDULE_AFTER "RescheduleAfter": Count, [Places];
    }
    "#fenced-units" {
        /// the unit never runs twice, even when its machine is cut off
        FENCE "Fence": Boolean = "no", [Restarts, Places, CheckedEarly];
    }
    "#an-address-of-its-own" {
        /// an IP address that follows the unit
        ADDRESS "Address": Address, [Restarts, Places];
    }
    "../guides/connect-services.md#who-can-use-the-cluster-dns" {
        /// lets the unit use the cluster DNS; by default if it mentions `fleet.internal`
        RESOLVE_NAMES "ResolveNames": Boolean, [Restarts, CheckedEarly];
    }
    "../guides/connect-services.md#a-name-for-the-primary" {
        /// a further name, and the URL or command that an instance must pass to have it; a list
        NAME_CHECK "NameCheck": NamedProbe, [Resets];
    }
    "../guides/containers.md#implied-options" {
        /// the earliest version of podman that the machine must have
        PODMAN_VERSION "PodmanVersion": PodmanVersion, [Literal];
        /// the name of the unit's Quadlet
        QUADLET "Quadlet": Quadlet, [Restarts, Literal, Generated];
        /// another Quadlet that the source names
        QUADLET_USES "QuadletUses": Text, [Restarts, Generated];
        /// the image of a Quadlet with its digest
        IMAGE_VERSION "ImageVersion": Text, [Restarts, Generated];
    }
    "../guides/containers.md#without-a-registry" {
        /// `podman` or `docker`: fleetctl sends the image from this computer
        IMAGE_FROM "ImageFrom": Engine, [Literal, Resets];
        /// the digest of the layers of that image
        IMAGE_FILES "ImageFiles": Digest, [Restarts, Literal, Generated];
    }
    "../guides/namespaces.md" {
        /// the namespace of the unit
        NAMESPACE "Namespace": Namespace, [Restarts, Literal, Generated];
    }
    "../guides/variables.md#pass-a-secret-as-a-file" {
        /// the version of a credential that the unit gets
        CREDENTIAL_VERSION "CredentialVersion": CredentialVersion, [Restarts, Generated];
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
