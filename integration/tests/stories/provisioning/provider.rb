# A provider for Vagrant whose machines are the running machines of the lab. Vagrant loads this file
# from its home directory. The provisioners, the triggers and SSH are Vagrant's own.
module Lab
  # Claims the machine, and gives it the address of its private network.
  class Create
    def initialize(app, _environment) = @app = app

    def call(environment)
      machine = environment[:machine]
      machine.id = machine.name.to_s
      machine.communicate.wait_for_ready(60)
      machine.config.vm.networks.each do |kind, options|
        machine.communicate.sudo("ip address replace #{options[:ip]}/24 dev host0") if kind == :private_network
      end
      @app.call(environment)
    end
  end

  class Provider < Vagrant.plugin("2", :provider)
    def initialize(machine) = @machine = machine

    def state = Vagrant::MachineState.new(@machine.id ? :running : :not_created, "", "")

    def ssh_info
      { host: "10.99.0.1#{@machine.name[1..]}", port: 22, username: "alice", private_key_path: File.join(__dir__, "key") }
    end

    def action(name)
      builtin = Vagrant::Action::Builtin
      steps = { up: [builtin::Provision, Create], provision: [builtin::Provision], ssh_run: [builtin::SSHRun] }
      Vagrant::Action::Builder.new.tap do |builder|
        [builtin::ConfigValidate, *steps.fetch(name)].each { |step| builder.use(step) }
      end
    end
  end

  class Plugin < Vagrant.plugin("2")
    name "lab"
    provider(:lab, box_optional: true, parallel: true) { Provider }
  end
end
