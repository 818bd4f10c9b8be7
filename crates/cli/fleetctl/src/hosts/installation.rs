//! What is to be installed on machines. All are examined before the first one is changed.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use terminal::output;
use tokio::sync::OnceCell;

use super::programs::{Download, Program, Supply};
use super::{Host, Package, PackageOptions};

/// What one machine gets.
pub(crate) struct Installation<'a> {
    host: &'a Host,
    package: Option<Package>,
    downloads: Vec<Download>,
    /// Whether its package manager installs Caddy.
    gets_caddy: bool,
}

/// Where a machine gets a program that it lacks.
enum Source {
    Download(Download),
    Distribution,
    /// Nowhere; the text says what the user can do.
    Missing(String),
}

/// Installs what the machines lack, on all at the same time. Only `new` machines get Flotilla.
///
/// # Errors
/// Names each machine for which something is missing. No machine has changed then.
pub(crate) async fn install_missing(
    hosts: &[Host],
    is_new: impl Fn(&Host) -> bool,
    packages: &PackageOptions,
    has_front: bool,
) -> Result<()> {
    let plans = hosts.iter().map(|host| {
        let needs_package = is_new(host) && host.version.is_none();
        Installation::plan(host, packages, needs_package, has_front)
    });
    let plans = all_or_errors(join_all(plans).await)?;
    all_or_errors(join_all(plans.iter().map(Installation::carry_out)).await).map(drop)
}

/// Returns all values, or one error with a line for each failure.
pub(crate) fn all_or_errors<T>(results: Vec<Result<T>>) -> Result<Vec<T>> {
    let errors = results.iter().filter_map(|result| result.as_ref().err());
    let errors = Vec::from_iter(errors.map(|error| format!("{error:#}")));
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    results.into_iter().collect()
}

impl<'a> Installation<'a> {
    /// Plans the upgrade of a machine. A missing Caddy or restic is installed only if `directory`
    /// has a download of it.
    pub(crate) fn of_upgrade(
        host: &'a Host,
        package: Package,
        directory: &Path,
        has_front: bool,
    ) -> Installation<'a> {
        let lacking = host.lacking_programs(has_front);
        let downloads =
            lacking.filter_map(|(program, _)| program.download_in(directory, &host.processor));
        Installation {
            host,
            package: Some(package)
                .filter(|package| host.version.as_ref() != Some(&package.version)),
            downloads: downloads.collect(),
            gets_caddy: false,
        }
    }

    /// Plans the setup of a machine. A missing restic is only reported: the cluster works without it.
    async fn plan(
        host: &'a Host,
        packages: &PackageOptions,
        needs_package: bool,
        has_front: bool,
    ) -> Result<Installation<'a>> {
        let (package, mut problems) =
            match needs_package.then(|| host.package(packages)).transpose() {
                Ok(package) => (package, Vec::new()),
                Err(error) => (None, vec![format!("{error:#}")]),
            };
        let mut plan = Installation {
            host,
            package,
            downloads: Vec::new(),
            gets_caddy: false,
        };
        let lacking = host.lacking_programs(has_front);
        // restic is installed only together with Flotilla's package
        let wanted = lacking.filter(|(program, _)| needs_package || *program != Program::Restic);
        for source in plan.sources(wanted, packages.directory()).await {
            match source {
                (_, Source::Download(download)) => plan.downloads.push(download),
                (Program::Caddy, Source::Distribution) => plan.gets_caddy = true,
                (Program::Caddy, Source::Missing(lack)) => problems.push(lack),
                // apt or dnf installs restic anyway, because Flotilla's package recommends it
                (Program::Restic, Source::Distribution) => {}
                (Program::Restic, Source::Missing(lack)) => output::eprint(&lack),
            }
        }
        ensure!(problems.is_empty(), "{}", problems.join("\n"));
        Ok(plan)
    }

    /// Looks for each program in the directory, and then in the machine's distribution.
    async fn sources(
        &self,
        lacking: impl Iterator<Item = (Program, Supply)>,
        directory: &Path,
    ) -> Vec<(Program, Source)> {
        let (host, offers, mut sources) = (self.host, OnceCell::new(), Vec::new());
        for (program, mut supply) in lacking {
            let download = program.download_in(directory, &host.processor);
            if download.is_none() && supply == Supply::Absent && self.uses_manager() {
                supply = program.offered_in(offers.get_or_init(|| host.offers()).await);
            }
            let source = match (download, supply) {
                (Some(download), _) => Source::Download(download),
                (None, Supply::Good) => Source::Distribution,
                (None, _) => {
                    let lack = program.describe_lack(supply, directory, &host.processor);
                    Source::Missing(format!("{host}: {lack}"))
                }
            };
            sources.push((program, source));
        }
        sources
    }

    /// Whether apt or dnf installs the machine's programs.
    fn uses_manager(&self) -> bool {
        let kind = self.package.as_ref().map(|package| &package.kind);
        kind.or(self.host.kinds.first())
            .is_some_and(|kind| kind.has_manager())
    }

    /// Whether Flotilla's package is to be installed, which restarts a running fleetd.
    pub(crate) fn has_package(&self) -> bool {
        self.package.is_some()
    }

    pub(crate) async fn carry_out(&self) -> Result<()> {
        for Download {
            program,
            path,
            extension,
        } in &self.downloads
        {
            let script = format!(
                "name={} extension={extension}\n{}",
                program.name(),
                include_str!("program.sh")
            );
            self.send(&format!("installing {}", program.name()), path, &script)
                .await?;
        }
        if let Some(Package {
            path,
            version,
            kind,
        }) = &self.package
        {
            let script = format!("kind={}\n{}", kind.name(), include_str!("install.sh"));
            self.send(&format!("installing Flotilla {version}"), path, &script)
                .await?;
        }
        if self.gets_caddy {
            self.host
                .step("installing Caddy", include_str!("caddy.sh"), &[])
                .await?;
        }
        Ok(())
    }

    /// Copies a local file to the machine, and runs `script` on it there.
    async fn send(&self, doing: &str, path: &Path, script: &str) -> Result<()> {
        let content =
            std::fs::read(path).with_context(|| format!("Unable to read {}", path.display()))?;
        let script = format!(
            "size={}\n{}{script}",
            content.len(),
            include_str!("receive.sh")
        );
        self.host.step(doing, &script, &content).await.map(drop)
    }
}

impl Host {
    fn lacking_programs(&self, has_front: bool) -> impl Iterator<Item = (Program, Supply)> + use<> {
        let all = [(Program::Caddy, self.caddy), (Program::Restic, self.restic)];
        let needed = all
            .into_iter()
            .filter(move |(program, _)| has_front || *program != Program::Caddy);
        needed.filter(|(_, supply)| *supply != Supply::Good)
    }

    /// Asks which versions of Caddy and restic the distribution offers. Empty if `offers.sh` fails;
    /// both then count as available, and the installation shows whether they are.
    async fn offers(&self) -> String {
        let answer = self.shell.run(include_str!("offers.sh"), &[]).await;
        answer.unwrap_or_default()
    }
}
