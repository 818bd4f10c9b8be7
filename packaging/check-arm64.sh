#!/bin/sh
# Unpacks each package for arm64 in a directory, checks what it says it needs, and starts its programs.
#
#   check-arm64.sh DIR GLIBC-VERSION EMULATOR
set -eux
cd "$1"
glibc=$2 emulator=$3

mkdir deb rpm tar client-deb client-tar
dpkg-deb --extract flotilla_*_arm64.deb deb
dpkg-deb --extract fleetctl_*_arm64.deb client-deb
rpm2archive --nocompression - <"$(echo flotilla-*.aarch64.rpm)" | tar -xC rpm
tar -xC tar -f flotilla-*-aarch64.tar.gz
tar -xC client-tar -f fleetctl-*-aarch64.tar.gz
unsquashfs -quiet -no-progress -dest sysext flotilla-*-aarch64.raw

for package in *.deb; do
    [ "$(dpkg-deb --field "$package" Architecture)" = arm64 ]
    dpkg-deb --field "$package" Depends | grep -F "libc6 (>= $glibc)"
done
[ "$(rpm --query --queryformat '%{ARCH}' --package ./*.rpm)" = aarch64 ]
grep -x ARCHITECTURE=arm64 sysext/usr/lib/extension-release.d/*

for root in deb rpm tar sysext; do
    $emulator $root/usr/bin/fleetd --check-config --config $root/usr/share/doc/flotilla/fleet.conf
done
for root in deb rpm tar sysext client-deb client-tar; do
    $emulator $root/usr/bin/fleetctl --version
    [ -s $root/usr/share/bash-completion/completions/fleetctl ]
done
