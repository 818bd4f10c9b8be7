//! The texts below the options in the help of a command.

pub(super) const EXAMPLES: &str = "\
Examples:
  fleetctl start hello.service                 submit ./hello.service and start it
  fleetctl start web@{1..5}                    start five instances of ./web@.service
  fleetctl list-units --fields=unit,machine    show where the units run
  fleetctl destroy hello.service               stop and delete a unit
  fleetctl --endpoint http://10.0.0.1:49153 list-machines

Every global option has an environment variable, such as FLEETCTL_ENDPOINT for --endpoint.
Commands can be abbreviated if they remain unique: `fleetctl list-m`.";

pub(super) const SUBMIT_HELP: &str = "\
Example:
  fleetctl submit units/*.service";

pub(super) const LOAD_HELP: &str = "\
Example:
  fleetctl load hello.service";

pub(super) const START_HELP: &str = "\
Submits units that the cluster does not have, and waits until systemd has started them. The command
fails if a unit fails within 100 ms, or if no machine can run it. With --block-attempts=N it waits
for at most 2*N seconds.

With --replace, several running units are updated one after the other. If one fails with its new
unit file, all of them get the previous one back, and the command fails. See UpdateParallelism= and
UpdateSettleSec= in the documentation of unit options.

Examples:
  fleetctl start hello.service
  fleetctl start --replace hello.service       replace the unit file with ./hello.service
  fleetctl start --no-block units/*.service";

pub(super) const STOP_HELP: &str = "\
Example:
  fleetctl stop hello.service";

pub(super) const UNLOAD_HELP: &str = "\
Example:
  fleetctl unload hello.service";

pub(super) const DESTROY_HELP: &str = "\
Example:
  fleetctl destroy hello.service";

pub(super) const APPLY_HELP: &str = "\
Shows what will change, then creates, changes and starts units, and waits for them. Units that are
as the directory has them are not touched.

The directory and its sub-directories contain unit files (web@.service), and drop-ins in directories
such as web@.service.d. The files in credentials/ are set as with \"fleetctl credential set\". Hidden
files are left out. Of a template with Instances=3 in its [X-Fleet]
section, the instances 1 to 3 are started, and others with a number removed. A service that has a
timer, socket or path unit is loaded beside it, and not started.

The files are checked first, as with \"fleetctl check\". Warnings are printed; an error keeps
everything as it is.

Running units are updated one after the other. If one crashes within UpdateSettleSec= (10 seconds),
the previous version of its service returns.

The exit code is 0 if the cluster is as the directory describes, and 1 if something failed. With
--dry-run it is 2 if something would change.

Examples:
  fleetctl apply --dry-run shop
  fleetctl apply --prune shop";

pub(super) const CHECK_HELP: &str = "\
Prints a line for each problem, with the file and the line: options and sections that have no effect,
values that systemd does not understand, and what the cluster would refuse. A member of the cluster
asks its systemd (systemd-analyze verify). Nothing is stored or started.

Programs and units that a file names may be missing: they may exist on other machines.

The exit code is 0 if there is no problem, and otherwise 1.

Examples:
  fleetctl check shop
  fleetctl check web.service backup.timer";

pub(super) const SCALE_HELP: &str = "\
Starts the instances 1 to COUNT, and removes those with higher numbers. \"fleetctl apply\" returns to
the number that the template has in Instances=.

Example:
  fleetctl scale web@ 5";

pub(super) const RESTART_HELP: &str = "\
Example:
  fleetctl restart 'web@*'                     all instances of web@.service";

pub(super) const HISTORY_HELP: &str = "\
The cluster keeps the last five earlier versions. `fleetctl undo` returns to the latest of them.

Example:
  fleetctl history web@1";

pub(super) const RUNS_HELP: &str = "\
A job is a service with Type=oneshot, or one that a timer starts. MESSAGE has the cause of a failure
and the last line that the job has logged.

Examples:
  fleetctl runs                                the latest run of each job, failures first
  fleetctl runs backup                         the last ten runs of backup.service, latest first";

pub(super) const LIST_ENDPOINTS_HELP: &str = "\
A running unit has an endpoint for each Port= in its [X-Fleet] section.

Example:
  fleetctl list-endpoints 'web@*' --no-legend --fields=endpoint";

pub(super) const UNDO_HELP: &str = "\
Running units are updated one after the other, as with `fleetctl start --replace`. A second `undo`
returns to the version before the first one.

Examples:
  fleetctl undo hello.service
  fleetctl undo web@                           all instances of web@.service";

pub(super) const CREDENTIAL_HELP: &str = "\
A unit reads a credential with `LoadCredential=NAME` in its `[Service]` section, from the file
$CREDENTIALS_DIRECTORY/NAME, or %d/NAME in its unit file. Values are encrypted in the cluster's
records, and no command prints them.

Examples:
  fleetctl credential set nginx.conf < nginx.conf
  fleetctl credential list";

pub(super) const CREDENTIAL_SET_HELP: &str = "\
Running units that name the credential are restarted one after the other, as with `fleetctl start
--replace`. If one of them fails, they return to the previous value.

Examples:
  fleetctl credential set nginx.conf nginx.conf
  pwgen 32 1 | fleetctl credential set db-password";

pub(super) const STATUS_HELP: &str = "\
Shows what `systemctl status` prints on the units' machines. The exit code is that of systemctl: 0
for an active unit, 3 for an inactive one. Ends at the first unit that is not active, unless a
pattern is given.

Examples:
  fleetctl status hello.service
  fleetctl status 'web@*'";

pub(super) const JOURNAL_HELP: &str = "\
Shows the entries of all machines, ordered by time. Dates are in local time.

Examples:
  fleetctl journal hello.service
  fleetctl journal --follow 'web@*' db         follow several units
  fleetctl journal --since 1h -o json web@1    the last hour as JSON";

pub(super) const SSH_HELP: &str = "\
Authenticates with the keys of the SSH agent and the default keys of ssh(1). Host keys are stored in
~/.fleetctl/known_hosts. The exit code is that of the command.

Examples:
  fleetctl ssh 113f16a7                        open a shell on a machine
  fleetctl ssh hello.service uptime            run a command on the machine of a unit
  fleetctl ssh --machine 113f -- ls -l /run
  fleetctl list-machines --no-legend --full | cut -f1 | xargs -I@ fleetctl ssh @ uptime";

pub(super) const CAT_HELP: &str = "\
Example:
  fleetctl cat hello.service > hello.service";

pub(super) const LIST_MACHINES_HELP: &str = "\
Fields: machine, ip, metadata, state
The field state shows cordons and drains. With it, lost machines that retain units are listed, too.";

pub(super) const IMPORT_HELP: &str = "\
Existing units keep their unit files and desired states unless --replace is given, so importing the
same units again changes nothing. The exit code is 1 if a unit is skipped.

Examples:
  fleetctl import --from http://10.0.0.1:49153 --dry-run
  fleetctl import --from http://10.0.0.1:49153 --state inactive 'web@*.service'
  fleetctl import backup";

pub(super) const EXPORT_HELP: &str = "\
Example:
  fleetctl export backup && fleetctl import --dry-run backup";

pub(super) const CORDON_HELP: &str = "\
Units that the machine already has stay there. Global units ignore cordons.

With --grace, units stay assigned to the machine while it is down, for example during a reboot, for
up to 30 days. Options that are not given keep their previous values; --grace 0 removes the grace
period.

Examples:
  fleetctl cordon 113f16a7 --reason 'disk is slow'
  fleetctl cordon 113f16a7 --grace 10min --reason 'new kernel'";

pub(super) const UNCORDON_HELP: &str = "\
Also ends a drain.

Example:
  fleetctl uncordon 113f16a7 8d8c2b1f";

pub(super) const DRAIN_HELP: &str = "\
The leader moves the next unit when the previous one has started on its new machine. The drain
continues if this command is interrupted; \"fleetctl uncordon\" ends it.

These units are not moved: global units, units that no other machine can run, and units with
Sticky=yes, unless --sticky is given.

With several machines, --max applies to each machine and --deadline to all.

Examples:
  fleetctl drain 113f16a7 8d8c2b1f
  fleetctl drain 113f16a7 --max 10 --deadline 10min";

pub(super) const MOVE_HELP: &str = "\
The machine must meet the unit's requirements. Units that follow this one with MachineOf= move, too.

Example:
  fleetctl move db.service 113f16a7";

pub(super) const REBALANCE_HELP: &str = "\
Also moves units to machines that they prefer (Prefer=, Spread=). Units with Sticky=yes stay.

Examples:
  fleetctl rebalance
  fleetctl rebalance --max-moves 10 --apply";

pub(super) const FORGET_HELP: &str = "\
The units of a lost machine are rescheduled automatically, except in these cases:
  - the unit has Sticky= or MoveDelaySec=, or the machine has a grace period
  - many machines were lost at once, which looks like a network failure
\"fleetctl forget\" reschedules them immediately.

A unit with Fence=yes still waits until the machine must have stopped it. --powered-off ends that
wait. Check first that the machine is off: otherwise the unit runs twice.

Examples:
  fleetctl forget 113f16a7
  fleetctl forget web-3 --powered-off";

pub(super) const FENCE_TEST_HELP: &str = "\
Each other machine asks its fence agent (fence_command in fleet.conf) for the state of the machine's
power. Nothing is switched off. The exit code is 1 if an agent fails, or no machine has one.

Example:
  fleetctl fence test web-3";

pub(super) const WHAT_IF_HELP: &str = "\
Simulates the changes with the scheduler; the cluster does not change. The output shows which units
would move, be pending, or stay assigned to a lost machine. The exit code is 1 if a scheduled unit
would become pending.

Examples:
  fleetctl what-if --lose 113f16a7,8d8c2b1f
  fleetctl what-if --drain rack=b
  fleetctl what-if --add 3 --like 113f16a7 --submit units/*.service";

pub(super) const WHY_HELP: &str = "\
For a pending unit, lists why each machine cannot run it, and what would have to change.

Examples:
  fleetctl why web@3
  fleetctl why --output json web@3";

pub(super) const EVENTS_HELP: &str = "\
The cluster keeps the last 2,000 events, also of deleted units and forgotten machines.

Fields: time, kind, unit, machine, reason
Kinds: scheduled, updated, moved, unscheduled, machine-joined, machine-lost, machine-leaving,
machine-returned, machine-forgotten, mass-failure, mass-failure-over, drained, leader-elected,
rollout-started, rollout-finished, rollout-failed, rollout-restored, started, exited, stopped,
restarted, skipped, failed, pending, address-added, adopted, machine-fenced, fence-failed,
cordoned, draining, uncordoned
Dates: 2026-11-28, '2026-11-28 10:00', 2026-11-28T10:00:00Z (UTC by default)

Examples:
  fleetctl events                              the last 50 events
  fleetctl events --since 1h 'web@*' 113f16a7  events of some units and a machine
  fleetctl events --kind failed,moved --since 2026-11-28
  fleetctl events -f hello.service             follow the events of a unit";

pub(super) const CLUSTER_HELP: &str = "\
A cluster of three or more machines survives the loss of any one of them. All connections between
machines are encrypted and need certificates, which these commands create and revoke.

Examples:
  fleetctl cluster init                        on the first machine; prints the join command
  fleetctl cluster join 10.0.0.1 TOKEN         on every further machine
  fleetctl cluster status";

pub(super) const INIT_HELP: &str = "\
Creates the cluster's CA, starts fleetd, and prints the command with which other machines join.
Needs root. The settings in /etc/fleet/fleet.conf stay in effect. If etcd_servers is set there, the
records stay in that etcd.

Example:
  fleetctl cluster init";

pub(super) const JOIN_HELP: &str = "\
Starts fleetd, and returns when the machine is a member. Needs root. An interrupted command can be
repeated. The members must be able to connect to port 7443 of this machine (cluster_port in
/etc/fleet/fleet.conf).

A machine that is a member already connects to the others again. Use this without a token if they have
new addresses and do not find each other by themselves.

Examples:
  fleetctl cluster join 10.0.0.1 TOKEN
  fleetctl cluster join --wait 1h n1 TOKEN     while this machine is set up, perhaps before n1 is on
  fleetctl cluster join 10.1.0.2,10.1.0.3      where the other members are now";

pub(super) const TOKEN_HELP: &str = "\
Any number of machines can join with a token until it expires.

Example:
  fleetctl cluster token --valid 1h";

pub(super) const CLUSTER_STATUS_HELP: &str = "\
Also works while the cluster has no leader.

Roles:
  leader, voter   their votes count: most of them must be online
  standby         has a copy of the cluster's store, and replaces a voter that fails
  joining         is receiving its copy

Example:
  fleetctl cluster status";

pub(super) const REMOVE_HELP: &str = "\
The machine may be off or destroyed. It can join again with a new token.

Example:
  fleetctl cluster remove 113f16a7";

pub(super) const USER_HELP: &str = "\
Examples:
  fleetctl cluster user add alice --role operator
  fleetctl cluster user list
  fleetctl cluster user remove alice";

pub(super) const USER_ADD_HELP: &str = "\
The file contains the user's private key. fleetctl uses it with --cluster FILE, or without an option
if it is the only file in ~/.config/fleetctl/. Adding a user again revokes the previous file.

Units run as root, so an operator can take over the cluster: roles prevent mistakes, not attacks.

Example:
  fleetctl cluster user add alice --role operator
  fleetctl --cluster alice.json list-units";

pub(super) const BACKUP_HELP: &str = "\
The file contains the cluster's private key: whoever has it can control every machine.

Example:
  fleetctl cluster backup /root/fleet-backup";

pub(super) const RESTORE_HELP: &str = "\
Run it on a member. Running units are not stopped.

Example:
  fleetctl cluster restore /root/fleet-backup";

pub(super) const RECOVER_HELP: &str = "\
Run it on the surviving member with the newest copy of the cluster's store. The other survivors rejoin by
themselves. Running units are not stopped. If the missing members can be started again, start them
instead.

Example:
  fleetctl cluster recover";

pub(super) const COMPLETION_HELP: &str = "\
Example:
  source <(fleetctl completion bash)           the packages install them for all users";

/// The layout of the help of a command.
pub(super) const COMMAND_HELP: &str = "\
{about-with-newline}
{usage-heading} {usage}

{all-args}

Every command also accepts the global options; see fleetctl --help.{after-help}";

#[cfg(test)]
mod tests {
    use fleet::event::EventKind;

    #[test]
    fn the_help_lists_all_kinds_of_events() {
        let (_, rest) = super::EVENTS_HELP.split_once("Kinds: ").unwrap_or_default();
        let (kinds, _) = rest.split_once("\nDates").unwrap_or_default();
        let listed: Vec<&str> = kinds
            .split([',', '\n', ' '])
            .filter(|word| !word.is_empty())
            .collect();
        assert_eq!(listed, EventKind::ALL.map(EventKind::as_str));
    }
}
