Name: flotilla
Version: @version@
Release: 1
Summary: Cluster manager for systemd units
License: Apache-2.0
Group: System Environment/Daemons
Packager: @maintainer@
Requires: systemd, dbus, iproute, util-linux
Recommends: rsync, btrfs-progs, e2fsprogs, kmod, restic, wireguard-tools, nftables, ca-certificates
Conflicts: fleet

# the programs must keep their symbols
%global debug_package %{nil}
%global _build_id_links none
%global __os_install_post %{nil}

%description
Flotilla runs systemd units on a cluster of machines as if the cluster were one
machine. It picks a machine for each unit, starts the unit in that machine's
systemd, and starts it on another machine when the first one dies.

%install
cp -a @files@/. %{buildroot}

# In %%pre, %%post and %%preun, the number of installed versions is 2 or more for an upgrade.
%pre
@functions@
refuse_downgrade
refuse_old_cluster
# rpm cannot undo the installation of files: keep the programs for %%post
if [ "$1" -gt 1 ]; then
    mkdir -p /var/lib/rpm-state/flotilla
    cp -p /usr/bin/fleetd /usr/bin/fleetctl /var/lib/rpm-state/flotilla
fi

%post
@functions@
saved=/var/lib/rpm-state/flotilla
if ! accepts_configuration; then
    # -Z: the SELinux label of /usr/bin. With that of /var/lib, systemd could not run fleetd.
    [ "$1" -eq 1 ] || mv -fZ "$saved"/fleetd "$saved"/fleetctl /usr/bin/
    say 'the previous programs stay. Correct the configuration and run "dnf reinstall flotilla".'
    # the directory stays: it tells "fleetctl cluster upgrade" of the refusal
    exit 1
fi
rm -rf "$saved"
apply_installation

%preun
@functions@
[ "$1" -gt 0 ] || stop_fleetd_only

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload

%files -f @list@

%changelog
* @date@ @maintainer@ - @version@-1
- See the release notes.
