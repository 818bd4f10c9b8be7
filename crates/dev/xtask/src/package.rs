//! `cargo xtask package`: builds packages of Flotilla for the usual distributions.

mod toolchain;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use crate::build::{Profile, run_in_workspace, target_dir};
use crate::test::programs::cargo_test;
use crate::{deps, docs, licenses};

/// The version of the C library from which on the programs run: that of RHEL 8 and Debian 10.
const GLIBC: &str = "2.28";

/// The Debian releases on which `--test` installs the package.
const DEBIAN_RELEASES: [&str; 4] = ["bullseye", "bookworm", "trixie", "forky"];

const MACOS: &str = "aarch64-apple-darwin";

/// The file with the licenses of the libraries in the programs.
const NOTICES: &str = "THIRD-PARTY-NOTICES";

/// The same for Rust's standard library.
const RUST_NOTICES: &str = "THIRD-PARTY-NOTICES-rust.html";

/// Options of `cargo xtask package`.
#[derive(Args)]
pub(crate) struct Options {
    /// Package fleetd and fleetctl from this directory instead of building them
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Processor of the packages [default: that of this machine]
    #[arg(long, conflicts_with = "test")]
    arch: Option<Arch>,
    /// Build only fleetctl for macOS on arm64, with Apple's SDK in $SDKROOT
    #[arg(long, exclusive = true)]
    macos: bool,
    /// Omit the manual as HTML, for which mdBook would be compiled; its text and manual pages stay
    #[arg(long)]
    no_site: bool,
    /// Version of the packages, such as 1.2.0-rc1, instead of that of the programs
    #[arg(long)]
    version: Option<String>,
    /// Then install, upgrade and remove the .deb on machines with Debian 11, 12, 13 and testing
    #[arg(long)]
    test: bool,
    /// Kinds of packages to build [default: all]
    formats: Vec<Format>,
}

/// Builds all packages, and tests the .deb.
pub(crate) const WITH_TESTS: Options = Options {
    programs: None,
    arch: None,
    macos: false,
    no_site: false,
    version: None,
    test: true,
    formats: Vec::new(),
};

#[derive(Clone, Copy, ValueEnum)]
enum Format {
    /// Debian, Ubuntu
    Deb,
    /// Fedora, RHEL, SUSE
    Rpm,
    /// An archive to unpack at /
    Tar,
    /// A system extension for machines with a read-only /usr
    Sysext,
    /// fleetctl alone, as a .deb and as an archive
    Client,
}

#[derive(Clone, Copy, ValueEnum)]
enum Arch {
    #[value(alias = "x86_64")]
    Amd64,
    #[value(alias = "aarch64")]
    Arm64,
}

impl Arch {
    fn of_host() -> Result<Arch> {
        let arch = Arch::from_str(env::consts::ARCH, false).ok();
        arch.context("there are no packages for this machine's processor; choose one with --arch")
    }

    /// Its name in Rust and Linux.
    fn machine(self) -> &'static str {
        match self {
            Arch::Amd64 => "x86_64",
            Arch::Arm64 => "aarch64",
        }
    }

    /// Installs the tools for its packages. Returns the command that runs its programs, which is empty
    /// for this machine's processor.
    fn install_tools(self) -> Result<String> {
        deps::ensure(&[deps::PACKAGING])?;
        let machine = self.machine();
        if machine == env::consts::ARCH {
            return Ok(String::new());
        }
        deps::ensure(&[match self {
            Arch::Amd64 => deps::FOR_AMD64,
            Arch::Arm64 => deps::FOR_ARM64,
        }])?;
        Ok(format!("qemu-{machine} -L /usr/{machine}-linux-gnu"))
    }
}

/// Builds the packages in `target/package`.
///
/// # Errors
/// A required program is missing, or the build fails.
pub(crate) fn run(options: &Options) -> Result<()> {
    let output = target_dir().join("package");
    if options.macos {
        build_for_macos(&output)?;
        return write_checksums(&output);
    }
    let arch = options.arch.map_or_else(Arch::of_host, Ok)?;
    let emulator = arch.install_tools()?;
    let programs = match &options.programs {
        Some(programs) => programs.canonicalize(),
        None => build_programs(arch, Profile::Release)?.canonicalize(),
    };
    let programs = programs.context("the directory of the programs")?;
    let mut script = build_script(&programs, &emulator, &output);
    let shared = if options.no_site {
        docs::build_manual_pages()?
    } else {
        docs::build()?
    };
    write_notices(&shared.join("doc/flotilla"))?;
    script.arg("--docs").arg(shared);
    if let Some(version) = &options.version {
        script.arg("--version").arg(version);
    }
    let formats = options.formats.iter().filter_map(Format::to_possible_value);
    script.args(formats.map(|format| format.get_name().to_owned()));
    run_in_workspace(&mut script)?;
    write_checksums(&output)?;
    if options.test {
        test_deb(&programs)?;
    }
    Ok(())
}

fn write_notices(directory: &Path) -> Result<()> {
    fs::create_dir_all(directory)?;
    fs::write(
        directory.join(RUST_NOTICES),
        licenses::of_standard_library()?,
    )?;
    fs::write(directory.join(NOTICES), licenses::notices()?).context("writing the notices")
}

/// Writes `SHA256SUMS`. It includes the packages of earlier runs, so that one file covers all
/// processors.
fn write_checksums(output: &Path) -> Result<()> {
    let script = r#"cd "$0" && sha256sum -- *.* >SHA256SUMS"#;
    run_in_workspace(Command::new("sh").args(["-c", script]).arg(output))?;
    println!("Packages are in {}", output.display());
    Ok(())
}

fn build_script(programs: &Path, emulator: &str, output: &Path) -> Command {
    let mut script = Command::new("sh");
    script.args(["packaging/build.sh", "--emulator", emulator]);
    script.arg("--programs").arg(programs);
    script.arg("--output").arg(output);
    script
}

/// Runs the story of the Debian package on machines with each release.
fn test_deb(programs: &Path) -> Result<()> {
    deps::ensure(&[deps::BUILD, deps::LAB, deps::RELEASES])?;
    for release in DEBIAN_RELEASES {
        println!("== the package on Debian {release}");
        let variables = [
            ("FLOTILLA_PROFILE", programs.as_os_str()),
            ("FLOTILLA_RELEASE", release.as_ref()),
        ];
        let mut story = cargo_test();
        story.args(["--test=machines", "--", "packages::a_deb"]);
        run_in_workspace(story.envs(variables))?;
    }
    Ok(())
}

/// Builds programs that run with all C libraries since [`GLIBC`], and returns their directory.
fn build_programs(arch: Arch, profile: Profile) -> Result<PathBuf> {
    deps::ensure(&[deps::BUILD])?;
    let target = format!("{}-unknown-linux-gnu", arch.machine());
    let (name, directory) = match profile {
        Profile::Debug => ("dev", "debug"),
        Profile::Release => ("release", "release"),
    };
    let (mut build, output) = toolchain::cargo_for(&target)?;
    println!("Building fleetd and fleetctl: up to 30 minutes the first time");
    build
        .args([
            "zigbuild",
            "--locked",
            "--package=fleetd",
            "--package=fleetctl",
        ])
        .args(["--profile", name, "--target", &format!("{target}.{GLIBC}")]);
    run_in_workspace(&mut build)?;
    Ok(output.join(directory))
}

fn build_for_macos(output: &Path) -> Result<()> {
    ensure!(
        env::var_os("SDKROOT").is_some(),
        "linking for macOS needs Apple's SDK; name its directory in SDKROOT"
    );
    deps::ensure(&[deps::PACKAGING])?;
    let (mut build, profiles) = toolchain::cargo_for(MACOS)?;
    // zig would require a recent macOS
    build.env("MACOSX_DEPLOYMENT_TARGET", "11.0");
    run_in_workspace(build.args([
        "zigbuild",
        "--locked",
        "--release",
        "--package=fleetctl",
        "--target",
        MACOS,
    ]))?;
    let built = profiles.join("release");
    write_notices(&built)?;
    fs::create_dir_all(output)?;
    let archive = concat!(
        "fleetctl-",
        env!("CARGO_PKG_VERSION"),
        "-macos-arm64.tar.gz"
    );
    let mut tar = Command::new("tar");
    tar.args(["--owner=0", "--group=0", "--mode=go=rX"]);
    tar.args(["--create", "--gzip", "--file"])
        .arg(output.join(archive));
    run_in_workspace(tar.args(["LICENSE", "--directory"]).arg(built).args([
        "fleetctl",
        NOTICES,
        RUST_NOTICES,
    ]))
}

/// Checks that fleetctl compiles for macOS; linking would need Apple's SDK.
///
/// # Errors
/// The toolchain cannot be installed, or the build fails.
pub(crate) fn check_for_macos() -> Result<()> {
    let (mut build, _) = toolchain::cargo_for(MACOS)?;
    run_in_workspace(build.args(["check", "--package=fleetctl", "--target", MACOS]))
}

/// Builds all packages for arm64 from unoptimized programs, and starts the programs of each package.
///
/// # Errors
/// The toolchain cannot be installed, the build fails, or a package is wrong.
pub(crate) fn check_for_arm64() -> Result<()> {
    let emulator = Arch::Arm64.install_tools()?;
    let programs = build_programs(Arch::Arm64, Profile::Debug)?;
    let output = tempfile::tempdir_in(target_dir())?;
    run_in_workspace(build_script(&programs, &emulator, output.path()).arg("--uncompressed"))?;
    let mut check = Command::new("sh");
    check.arg("packaging/check-arm64.sh").arg(output.path());
    run_in_workspace(check.args([GLIBC, &emulator]))
}
