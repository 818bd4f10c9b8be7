//! `fleetd`: reads the command line and the configuration, and runs the daemon.

use std::ffi::CStr;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use address::AddressFiles;
use dns::NameFiles;
use fleetd::lock::MachineLock;
use fleetd::machine::VERSION;
use fleetd::paths::{self, Paths};
use fleetd::process::Process;
use fleetd::service_process::{self, run_with_clean_stop, with_watchdog};
use fleetd::store_transfer::{self, Direction};
use fleetd::{args, config, lease, log, registry_connection};

fn main() -> ExitCode {
    match args::parse(std::env::args()) {
        Ok(args::Command::Run { config }) => {
            if let Err(error) = run(config) {
                report(&error);
                return ExitCode::FAILURE;
            }
        }
        Ok(args::Command::CheckConfig { config }) => return check_config(config),
        Ok(args::Command::CopyStore { config, direction }) => {
            if let Err(error) = copy_store(config, direction) {
                report(&error);
                return ExitCode::FAILURE;
            }
        }
        Ok(args::Command::HoldAddress { directory, ip }) => {
            let hold = |stop| address::hold(AddressFiles::new(directory), ip, stop);
            return exit_code(run_with_clean_stop(c"fleet-address", hold));
        }
        Ok(args::Command::ServeNames { directory, role }) => {
            let files = NameFiles::new(directory);
            let serve = |stop| dns::serve(&files, role, stop);
            return exit_code(run_with_clean_stop(c"fleet-names", serve));
        }
        Ok(args::Command::GuardFront(directory)) => {
            return run_service(
                c"fleet-front",
                front::guard::serve(&NameFiles::new(directory)),
            );
        }
        Ok(args::Command::GuardLease(runtime_units, drop_ins)) => {
            let guard = fence_guard::serve(fence_guard::GuardFiles {
                runtime_units,
                drop_ins,
            });
            return run_service(c"fleet-fence", with_watchdog(fence_guard::WATCHDOG, guard));
        }
        Ok(args::Command::KeepLease) => {
            log::start(0);
            let serve = |stop| with_watchdog(lease::WATCHDOG, lease::serve(stop));
            return exit_code(run_with_clean_stop(c"fleet-lease", serve));
        }
        Ok(args::Command::Containers(arguments)) => {
            return run_service(c"fleet-container", async {
                agent::container_commands::run(&arguments).await;
                Ok(())
            });
        }
        Ok(args::Command::RunNetwork) => {
            return run_service(c"fleet-network", network::serve(network::NetworkFiles));
        }
        Ok(args::Command::StopServices) => {
            return run_service(c"fleet-stop", systemd::own_services::stop_for_removal());
        }
        Ok(args::Command::RunTask { socket, wrapper }) => {
            service_process::rename(c"fleet-task");
            service_process::survive_reload();
            if let Err(error) = os::program::run_task(&socket, wrapper) {
                // the journal keeps only warnings and errors of a task
                eprintln!("<3>{error}");
                return ExitCode::FAILURE;
            }
        }
        Ok(args::Command::Volume(arguments)) => {
            service_process::rename(c"fleet-volume");
            service_process::survive_reload();
            return volumes::task::main(&arguments);
        }
        Ok(args::Command::EndConnections(peers)) => {
            service_process::rename(c"fleet-task");
            service_process::survive_reload();
            return exit_code(connections::end_connections(&peers));
        }
        Ok(args::Command::LinkRelay { directory, is_up }) => {
            let files = NameFiles::new(directory);
            return run_service(c"fleet-names", async {
                if is_up {
                    dns::connect_relay(&files).await
                } else {
                    dns::disconnect_relay(&files)
                }
            });
        }
        Ok(args::Command::Version) => return print(&format!("fleetd version {VERSION}")),
        Ok(args::Command::Help) => return print(&args::usage("fleetd")),
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(error.exit_code());
        }
    }
    ExitCode::SUCCESS
}

/// Prints a line. `println!` would panic on a full disk or a closed pipe.
fn print(line: &str) -> ExitCode {
    match writeln!(std::io::stdout(), "{line}") {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("fleetd: writing the output: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Prints the problems of the configuration. Fails if fleetd would not start with it.
fn check_config(config_argument: Option<PathBuf>) -> ExitCode {
    let config_file = config_argument.or_else(args::default_config_file);
    match config::load(config_file.as_deref(), std::env::vars()) {
        Ok(loaded) => {
            for warning in &loaded.warnings {
                eprintln!("{warning}");
            }
            // only a warning: the certificates may be installed later, or readable only for root
            if let Some(problem) = registry_connection::problem_of_etcd_options(&loaded.config) {
                eprintln!("{problem}");
            }
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{:#}", anyhow::Error::from(error));
            ExitCode::FAILURE
        }
    }
}

fn copy_store(config_argument: Option<PathBuf>, direction: Direction) -> anyhow::Result<()> {
    let config_file = config_argument.or_else(args::default_config_file);
    let mut config = config::load(config_file.as_deref(), std::env::vars())?.config;
    Paths::resolve(&mut config, paths::from_environment)?;
    let runtime = tokio::runtime::Runtime::new()?;
    let outcome = runtime.block_on(store_transfer::run(config, direction))?;
    Ok(writeln!(std::io::stdout(), "{outcome}")?)
}

fn run_service(name: &CStr, service: impl Future<Output = std::io::Result<()>>) -> ExitCode {
    exit_code(service_process::run(name, service))
}

/// Prints the error of a service, if there is one.
fn exit_code(result: std::io::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// Logs an error, or prints it if it occurred before the log was started.
fn report(error: &anyhow::Error) {
    if tracing::dispatcher::has_been_set() {
        tracing::error!("{error:#}");
    } else {
        eprintln!("fleetd: {error:#}");
    }
}

fn run(config_argument: Option<PathBuf>) -> anyhow::Result<()> {
    let config_file = config_argument.or_else(args::default_config_file);
    let mut loaded = config::load_for_start(config_file.as_deref())?;
    let paths = Paths::resolve(&mut loaded.config, paths::from_environment)?;
    let log_level = log::start(loaded.config.verbosity);
    // these texts are those of fleet 1.0
    tracing::info!("Starting fleetd version {VERSION}");
    match &config_file {
        Some(path) => tracing::info!("Using config file {}", path.display()),
        None => tracing::info!("No provided or default config file found - proceeding without"),
    }
    let _lock = MachineLock::acquire(&paths.lock)?;
    // with two threads, the lease is renewed while one of them is busy
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;
    let process = Process {
        config_file,
        log_level,
        paths,
    };
    runtime.block_on(process.run(loaded))
}
