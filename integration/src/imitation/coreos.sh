# Makes a new machine resemble Fedora CoreOS and Flatcar. It runs in the machine's root, before the boot.
rm /usr/bin/apt* /usr/bin/dpkg*
rmdir /opt
ln -s var/opt /opt

# An extension needs a loop device, which other machines get later in the boot.
cat >/etc/systemd/system/read-only-usr.service <<END
[Unit]
DefaultDependencies=no
Before=systemd-sysext.service sysinit.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=mount --bind --read-only /usr /usr
ExecStart=systemd-tmpfiles --create /etc/loop-devices.conf
[Install]
RequiredBy=sysinit.target
END
systemctl --quiet --root=/ enable read-only-usr.service systemd-sysext.service
