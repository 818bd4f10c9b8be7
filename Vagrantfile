# A cluster of three Debian machines:
#
#   cargo xtask package deb
#   vagrant up
#   vagrant ssh m1 -c 'sudo fleetctl cluster status'
#
# FLOTILLA_BOX names another box, or the URL of one. FLOTILLA_PACKAGE names another .deb.

COUNT = 3
BOX = ENV.fetch("FLOTILLA_BOX", "debian/bookworm64")
PACKAGE = ENV.fetch("FLOTILLA_PACKAGE") do
  built = Dir.glob("target/package/flotilla_*.deb", base: __dir__).map { |file| File.join(__dir__, file) }
  built.max_by { |file| File.mtime(file) }
end

# Machines that start at the same time would each create a cluster.
ENV["VAGRANT_NO_PARALLEL"] = "yes"

def address(number) = "192.168.56.#{10 + number}"

def running_member?(machine)
  machine.state.id == :running && machine.communicate.test("test -e /var/lib/fleet/identity", sudo: true)
end

# Joins a machine to the cluster, or creates the cluster if no machine can be a member yet.
def join_or_create(environment, machine)
  return if running_member?(machine) || !machine.communicate.test("command -v fleetctl")

  all = environment.machine_names.map { |name| environment.machine(name, machine.provider_name) }
  if (member = all.find { |other| running_member?(other) })
    printed = +""
    member.communicate.sudo("fleetctl cluster token --valid 10min") { |stream, text| printed << text if stream == :stdout }
    machine.communicate.sudo(printed[/^fleetctl cluster join .*\S/])
  elsif all.all? { |other| %i[running not_created].include?(other.state.id) }
    machine.communicate.sudo("fleetctl cluster init")
  else
    machine.ui.warn("Not joined, because no member runs. Start the others, then run: vagrant provision #{machine.name}")
  end
end

Vagrant.configure("2") do |config|
  config.vm.box = BOX
  config.vm.synced_folder ".", "/vagrant", disabled: true
  if PACKAGE
    config.vm.provision "file", source: PACKAGE, destination: "/tmp/flotilla.deb"
  else
    config.vm.provision "shell", inline: "echo 'No package. Run: cargo xtask package deb; vagrant up --provision' >&2; exit 1"
  end
  config.trigger.after :up, :provision do |trigger|
    trigger.name = "Join the cluster"
    trigger.ruby { |environment, machine| join_or_create(environment, machine) }
  end

  (1..COUNT).each do |number|
    name = "m#{number}"
    config.vm.define name do |machine|
      machine.vm.hostname = name
      machine.vm.network "private_network", ip: address(number)
      # fleetd would choose the address of the default route, which is the same on all of Vagrant's machines
      machine.vm.provision "shell", inline: <<~SCRIPT
        set -e
        apt-get update
        DEBIAN_FRONTEND=noninteractive apt-get install --yes --install-recommends -o DPkg::Lock::Timeout=600 /tmp/flotilla.deb
        grep -q ^public_ip= /etc/fleet/fleet.conf ||
          printf 'public_ip=#{address(number)}\\nmetadata=name=#{name}\\n' >>/etc/fleet/fleet.conf
      SCRIPT
    end
  end
end
