//! A machine with its own kernel and disks, for what containers cannot show: a real boot and
//! shutdown, and kernel modules. qemu emulates it, so it is many times slower than the others.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::address::machine_address;
use crate::cgroup::Cgroup;
use crate::release::{Release, WITH_KERNEL, WITH_SELINUX};
use crate::{Fleet, Lab, emulator, shell, ssh, wait_for};

/// The time limit of a boot, a shutdown or a command.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Configures the directory `root`, and turns it into disks. Arguments: name, address.
const MAKE_DISKS: &str = r#"
    cd root
    echo "$1" >etc/hostname
    systemd-id128 new >etc/machine-id
    printf '%s\n' '/dev/vda / ext4 defaults' '/dev/vdb /var/lib ext4 defaults' \
        '/dev/vdc /var/lib/fleet-volumes ext4 nofail' 'shared /mnt/shared 9p trans=virtio' >etc/fstab
    printf '%s\n' '[Match]' Name=eth0 '[Network]' "Address=$2/16" >etc/systemd/network/lab.network
    systemctl --quiet --root=. enable systemd-networkd.service
    install -D ../key.pub root/.ssh/authorized_keys
    echo "$2 $(cat etc/ssh/ssh_host_ed25519_key.pub)" >../known_hosts
    for program in usr/local/bin/fleet*; do
        # not in place: it is a hard link
        strip -o stripped "$program"
        mv stripped "$program"
    done
    if [ -e etc/selinux/config ]; then
        # the policy forbids this mount
        sed -i /9p/d etc/fstab
        mkdir -p var/lib/fleet-volumes
        # this only writes the labels of files: the host's kernel gets no policy
        chroot . setfiles -m -F /etc/selinux/default/contexts/files/file_contexts /
    fi
    cd ..
    mkfs.ext4 -q -d root/var/lib lib.img 2G
    mkfs.ext4 -q volumes.img 1G
    rm -r root/var/lib/*
    mkfs.ext4 -q -d root root.img 3G
    rm -r root
"#;

/// The fixed options of qemu. They do not use KVM, which many hosts lack or cannot nest.
const QEMU: &str = "-accel tcg -m 1024 -nodefaults -display none -daemonize -no-reboot \
    -drive file=root.img,format=raw,if=virtio -drive file=lib.img,format=raw,if=virtio \
    -drive file=volumes.img,format=raw,if=virtio \
    -chardev file,id=console,path=console,append=on -serial chardev:console \
    -device virtio-net,netdev=lab -device virtio-rng";

/// Without `no_timer_check`, the kernel panics if a busy host delays its first timer interrupts. The
/// options after that one only save time.
const KERNEL_OPTIONS: &str = "console=ttyS0 quiet root=/dev/vda net.ifnames=0 no_timer_check \
    mitigations=off systemd.ssh_auto=no systemd.mask=getty.target systemd.mask=timers.target \
    systemd.mask=modprobe@drm.service";

/// The further options of a machine with SELinux. Caddy's own service would take port 80. The generator
/// fails under the policy, and is not needed.
const SELINUX_OPTIONS: &str = "security=selinux selinux=1 enforcing=1 systemd.mask=caddy.service \
    systemd.mask=systemd-network-generator.service";

/// A virtual machine with Debian 13 and its stock kernel. `/var/lib` is on a second disk, and
/// `/var/lib/fleet-volumes` on a third one, for which the boot does not wait.
///
/// It has the name and the address of the lab's next machine, so the lab cannot grow any more. It
/// ends with the lab.
#[derive(Debug)]
pub struct VirtualMachine<'lab> {
    lab: &'lab Lab,
    name: String,
    address: Ipv4Addr,
    folder: PathBuf,
    cgroup: Cgroup,
    release: Release,
    kernel_options: String,
}

impl<'lab> VirtualMachine<'lab> {
    /// Creates the machine with fleet on it, and boots it. The first one on a host takes some
    /// minutes more, to install Debian.
    ///
    /// # Errors
    /// debootstrap is missing, or the machine does not boot.
    pub fn create(lab: &'lab Lab, fleet: &Fleet) -> Result<Self> {
        Self::of_release(lab, fleet, WITH_KERNEL, "")
    }

    /// Like [`create`](Self::create), with Debian's SELinux policy enforced. The machine also has
    /// dbus-broker, Caddy and restic, but no shared storage.
    ///
    /// # Errors
    /// As [`create`](Self::create).
    pub fn with_selinux(lab: &'lab Lab, fleet: &Fleet) -> Result<Self> {
        Self::of_release(lab, fleet, WITH_SELINUX, SELINUX_OPTIONS)
    }

    fn of_release(lab: &'lab Lab, fleet: &Fleet, release: &str, options: &str) -> Result<Self> {
        Release::create(release)?;
        let number = lab.machines().len() + 1;
        let name = format!("m{number}");
        let machine = VirtualMachine {
            lab,
            address: machine_address(number),
            folder: lab.folder().join(&name),
            cgroup: Cgroup::of(lab.name(), &name),
            name,
            release: Release::named(release),
            kernel_options: format!("{KERNEL_OPTIONS} {options}"),
        };
        machine.make_disks(fleet)?;
        machine.cgroup.create()?;
        lab.network().add_tap(&machine.name)?;
        machine.boot()?;
        Ok(machine)
    }

    fn make_disks(&self, fleet: &Fleet) -> Result<()> {
        fs::create_dir(&self.folder)?;
        let (release, root) = (&self.release, self.folder.join("root"));
        shell::read(
            Command::new("cp")
                .arg("-a")
                .args([&release.path("/"), &root]),
        )?;
        fleet.install(&root, Some(self.address.into()))?;
        ssh::make_key(&self.folder.join("key"))?;
        let mut script = Command::new("sh");
        script.args(["-euc", MAKE_DISKS, "make-disks", &self.name]);
        script.arg(self.address.to_string());
        shell::read(script.current_dir(&self.folder)).map(drop)
    }

    /// Switches the machine on, and waits until systemd has started all units.
    ///
    /// # Errors
    /// The machine runs already or does not boot; the message has its console.
    pub fn boot(&self) -> Result<()> {
        ensure!(self.cgroup.is_empty(), "{} runs already", self.name);
        let release = &self.release;
        let shared = self.lab.machine("m1")?.shared_storage();
        let program = emulator()?.join("qemu-system-x86_64");
        let mut qemu = self.lab.network().command(&self.cgroup, program);
        qemu.current_dir(&self.folder)
            .args(QEMU.split_whitespace())
            .args([Path::new("-kernel"), &release.path("/vmlinuz")])
            .args([Path::new("-initrd"), &release.path("/initrd.img")])
            .args(["-append", &self.kernel_options, "-netdev"])
            .arg(format!("tap,id=lab,ifname={},script=no", self.name))
            .arg("-virtfs")
            .arg(format!(
                "local,mount_tag=shared,security_model=none,path={}",
                shared.display()
            ));
        shell::read(&mut qemu)?;
        let started = wait_for(&format!("{} to boot", self.name), TIMEOUT, || {
            self.read("systemctl is-system-running --wait")
        });
        started.map(drop).with_context(|| self.console())
    }

    /// The IP address.
    pub fn address(&self) -> Ipv4Addr {
        self.address
    }

    /// Runs a script as root, which must succeed, and returns its standard output.
    ///
    /// # Errors
    /// The machine is down, or the script fails.
    pub fn read(&self, script: &str) -> Result<String> {
        let mut ssh = self.lab.command("timeout");
        ssh.current_dir(&self.folder)
            .arg(TIMEOUT.as_secs().to_string())
            .args(["ssh", "-n", "-F", "none", "-i", "key", "-oBatchMode=yes"])
            .args(["-oUserKnownHostsFile=known_hosts", "-oConnectTimeout=30"])
            .args([&format!("root@{}", self.address), script]);
        shell::read(&mut ssh).with_context(|| format!("on {}", self.name))
    }

    /// Runs `systemctl reboot` or `systemctl poweroff`, and waits until the machine is off. After
    /// either, [`boot`](Self::boot) continues.
    ///
    /// # Errors
    /// The machine is off already, or does not shut down; the message has its console.
    pub fn shut_down(&self, verb: &str) -> Result<()> {
        // the connection may end before the command does
        let asked = self.read(&format!("systemctl {verb}"));
        let ended = self.cgroup.wait_empty(TIMEOUT);
        ended.with_context(|| format!("{asked:?}\n{}", self.console()))
    }

    /// Cuts the power: the disks lack all that the kernel has not written yet.
    ///
    /// # Errors
    /// qemu does not end.
    pub fn kill(&self) -> Result<()> {
        self.cgroup.kill()
    }

    /// What all boots have printed on the console.
    pub fn console(&self) -> String {
        let bytes = fs::read(self.folder.join("console")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}
