# Makes a new machine resemble RHEL. It runs in the machine's root, before the boot. Argument: ADDRESS
rm /usr/bin/apt* /usr/bin/dpkg* /usr/bin/deb-systemd-*
ln -sf /usr/lib/systemd/system/dbus-broker.service /etc/systemd/system/dbus.service

mkdir -p /etc/dnf/vars /etc/yum.repos.d /etc/rpm
echo 9 >/etc/dnf/vars/releasever
# Debian's rpm has a database for each user
echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros
cat >/etc/yum.repos.d/lab.repo <<END
[lab]
name=lab
baseurl=file:///mnt/shared/rpms
gpgcheck=0
metadata_expire=0
END

# In a container, NetworkManager manages no interface unless it is told to.
cat >/etc/NetworkManager/conf.d/lab.conf <<END
[device-lab]
match-device=interface-name:host0
managed=1
keep-configuration=no
END
umask 077
cat >/etc/NetworkManager/system-connections/uplink.nmconnection <<END
[connection]
id=uplink
type=ethernet
interface-name=host0
[ipv4]
method=manual
address1=$1/32,203.0.113.1
[ipv6]
method=ignore
END
