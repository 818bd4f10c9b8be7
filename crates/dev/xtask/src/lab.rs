//! `cargo xtask lab`: machines to work with by hand. They run until `cargo xtask lab down`.

use std::os::unix::process::CommandExt;
use std::time::Instant;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use integration::{Backing, Cluster, Lab, Uplink, guard};

use crate::deps;
use crate::program_source::ProgramSource;

/// Options of `cargo xtask lab`.
#[derive(Args)]
pub(crate) struct Options {
    /// Name of the lab; several labs can run at the same time
    #[arg(
        long,
        short,
        global = true,
        env = "FLOTILLA_LAB",
        default_value = "lab"
    )]
    name: String,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Boot machines m1, m2, ... until there are COUNT, with fleet installed
    Up(UpOptions),
    /// Open a shell on a machine
    Shell {
        /// Machine name, `lab` for this host in the lab's network, or `outside` beyond its router
        target: String,
    },
    /// Run a command on a machine and exit with its status
    Run {
        /// Machine name, `lab` for this host in the lab's network, or `outside` beyond its router
        target: String,
        /// The command and its arguments
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        command: Vec<String>,
    },
    /// Add packages, with all that they need or recommend, to the repository of bare machines
    Offer {
        /// Names of Debian packages, or paths of .deb files
        #[arg(required = true)]
        packages: Vec<String>,
    },
    #[command(flatten)]
    Fault(Fault),
    /// List all labs and their machines
    List,
    /// Remove a lab with its machines, network and disks
    Down {
        /// Remove all labs, including those of running tests
        #[arg(long)]
        all: bool,
    },
}

#[derive(Subcommand)]
enum Fault {
    /// Disconnect a machine from the network
    Cut {
        /// Machine name
        machine: String,
    },
    /// Reconnect a machine to the network
    Heal {
        /// Machine name
        machine: String,
    },
    /// Cut the power of a machine, or kill etcd (SIGKILL)
    Kill {
        /// Machine name, or `etcd`
        target: String,
    },
    /// Boot a machine again, or start etcd, with its old disk
    Boot {
        /// Machine name, or `etcd`
        target: String,
    },
    /// Suspend a machine, one of its programs, or etcd (SIGSTOP)
    Freeze {
        /// Machine name, or `etcd`
        target: String,
        /// Suspend only the processes with this name
        program: Option<String>,
    },
    /// Resume what `freeze` has suspended
    Thaw {
        /// Machine name, or `etcd`
        target: String,
        /// Resume only the processes with this name
        program: Option<String>,
    },
}

#[derive(Args)]
struct UpOptions {
    /// Total number of machines
    count: usize,
    /// Run a real etcd in the lab, at http://10.99.0.1:2379, instead of the embedded store
    #[arg(long)]
    etcd: bool,
    /// Boot a minimal Debian with its own programs and apt, and without fleet
    #[arg(long, value_name = "RELEASE", num_args = 0..=1, require_equals = true, default_missing_value = integration::BARE_DEBIAN)]
    bare: Option<String>,
    /// Give the new machines Docker's engine, instead of a script that stands in for it
    #[arg(long, conflicts_with = "bare")]
    docker: bool,
    /// Add a line to fleet.conf of the new machines, such as agent_ttl=5s
    #[arg(long, value_name = "LINE", conflicts_with = "bare")]
    conf: Vec<String>,
    /// Put the machines behind a router: public, private, one-to-one, nat or ipv6; the last repeats
    #[arg(long, value_name = "UPLINK,...", value_delimiter = ',')]
    rented: Vec<Uplink>,
    /// Install fleet, but leave `fleetctl cluster init` and `join` to you
    #[arg(long, conflicts_with_all = ["bare", "etcd"])]
    unjoined: bool,
    #[command(flatten)]
    source: ProgramSource,
}

/// Runs a lab command.
///
/// # Errors
/// The lab or machine does not exist, or the action failed.
pub(crate) fn run(options: Options) -> Result<()> {
    guard::sweep()?;
    let name = &options.name;
    match options.action {
        Action::Up(up_options) => up(name, &up_options),
        Action::Offer { packages } => Lab::open(name)?.offer_packages(&packages),
        Action::List => list(),
        Action::Down { all: true } => Lab::list()?.into_iter().try_for_each(down),
        Action::Down { all: false } => down(Lab::open(name)?),
        Action::Shell { target } => {
            let login_shell = ["bash".to_owned(), "-l".to_owned()];
            exec(&Lab::open(name)?, &target, &login_shell)
        }
        Action::Run { target, command } => exec(&Lab::open(name)?, &target, &command),
        Action::Fault(fault) => inject(&Lab::open(name)?, &fault),
    }
}

fn up(name: &str, options: &UpOptions) -> Result<()> {
    deps::ensure_lab()?;
    let exists = Lab::list()?.iter().any(|lab| lab.name() == name);
    let mut lab = if exists {
        Lab::open(name)?
    } else {
        Lab::create(name)?
    };
    if !options.rented.is_empty() {
        lab = lab.with_router(&options.rented)?;
    }
    if options.docker {
        deps::ensure(&[&["docker.io"]])?;
        lab = lab.with_docker()?;
    }
    if let Some(codename) = &options.bare {
        deps::ensure(&[deps::RELEASES])?;
        lab = lab.with_bare_machines(codename)?;
    }
    let mut booted = if lab.is_bare() {
        boot_without_fleet(lab, options)?
    } else {
        boot_with_fleet(lab, options)?
    };
    booted.keep()?;
    print_lab(&booted);
    println!("To remove the lab, run: cargo xtask lab down --name {name}");
    Ok(())
}

fn boot_without_fleet(mut lab: Lab, options: &UpOptions) -> Result<Lab> {
    if options.etcd && !lab.etcd().is_running() {
        lab.start_etcd()?;
    }
    lab.boot(options.count)?;
    Ok(lab)
}

fn boot_with_fleet(mut lab: Lab, options: &UpOptions) -> Result<Lab> {
    options.source.build()?;
    let fleet = options
        .conf
        .iter()
        .fold(options.source.fleet()?.with_docs(), |fleet, line| {
            fleet.conf(line)
        });
    if options.unjoined {
        let fleet = fleet.disabled();
        lab.boot_with(options.count, |machine| machine.install(&fleet))?;
        return Ok(lab);
    }
    let backing = if options.etcd || lab.etcd().is_running() {
        Backing::Etcd
    } else {
        Backing::EmbeddedStore
    };
    println!("Booting {} machines with {backing}", options.count);
    let start = Instant::now();
    let cluster = Cluster::boot(lab, options.count, backing, &fleet)?;
    cluster.lab.open_machines()?;
    println!("Cluster ready after {:.1?}", start.elapsed());
    Ok(cluster.lab)
}

fn list() -> Result<()> {
    let labs = Lab::list()?;
    if labs.is_empty() {
        println!("No labs. To create one, run: cargo xtask lab up 3");
    }
    labs.iter().for_each(print_lab);
    Ok(())
}

fn print_lab(lab: &Lab) {
    let lifetime = if lab.is_kept() {
        "until removed"
    } else {
        "until its owner exits"
    };
    println!("lab {}  {lifetime}  {}", lab.name(), lab.folder().display());
    if lab.etcd().is_running() {
        println!("  etcd  {}", lab.etcd().url());
    }
    for machine in lab.machines() {
        let state = if machine.is_running() { "up" } else { "off" };
        println!(
            "  {:<4}  {:<11}  {}  {state}",
            machine.name(),
            machine.address(),
            machine.id()
        );
    }
}

fn down(lab: Lab) -> Result<()> {
    let name = lab.name().to_owned();
    lab.down()?;
    println!("Lab {name} removed");
    Ok(())
}

/// Replaces this process with the command, so that signals and the exit status are the command's
/// own.
fn exec(lab: &Lab, target: &str, command_line: &[String]) -> Result<()> {
    let mut command = match target {
        "lab" => lab.command(&command_line[0]),
        "outside" => lab.outside(&command_line[0]),
        machine => lab.machine(machine)?.command(&command_line[..1])?,
    };
    let error = command.args(&command_line[1..]).exec();
    Err(error).with_context(|| format!("running {}", command_line.join(" ")))
}

fn inject(lab: &Lab, fault: &Fault) -> Result<()> {
    match fault {
        Fault::Cut { machine } => lab.machine(machine)?.cut(),
        Fault::Heal { machine } => lab.machine(machine)?.heal(),
        Fault::Kill { target } if target == "etcd" => lab.etcd().kill(),
        Fault::Kill { target } => lab.machine(target)?.kill(),
        Fault::Boot { target } if target == "etcd" => lab.etcd().start(),
        Fault::Boot { target } => lab.machine(target)?.boot(),
        Fault::Freeze { target, program } => freeze(lab, target, program.as_deref()),
        Fault::Thaw { target, program } => thaw(lab, target, program.as_deref()),
    }
}

fn freeze(lab: &Lab, target: &str, program: Option<&str>) -> Result<()> {
    match program {
        None if target == "etcd" => lab.etcd().freeze(),
        None => lab.machine(target)?.pause(),
        Some(program) => lab.machine(target)?.freeze(program).map(drop),
    }
}

fn thaw(lab: &Lab, target: &str, program: Option<&str>) -> Result<()> {
    match program {
        None if target == "etcd" => lab.etcd().thaw(),
        None => lab.machine(target)?.resume(),
        Some(program) => lab.machine(target)?.thaw(program).map(drop),
    }
}
