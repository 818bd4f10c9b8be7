//! What is to be installed on machines. All are examined before the first one is changed.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use terminal::output;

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
    /// Plans the upgrade of a machine. A program that it lacks comes only from the packages' directory.
    pub(crate) fn of_upgrade(
        host: &'a Host,
        packages: &PackageOptions,
        has_front: bool,
    ) -> Result<Installation<'a>> {
        let package = host.package(packages)?;
        let lacking = host.lacking_programs(has_front);
        let downloads =
            lacking.filter_map(|(it, _)| it.download_in(packages.directory(), &host.processor));
        Ok(Installation {
            host,
            package: Some(package).filter(|it| host.version.as_ref() != Some(&it.version)),
            downloads: downloads.collect(),
            gets_caddy: false,
        })
    }

    async fn plan(
        host: &'a Host,
        packages: &PackageOptions,
        needs_package: bool,
        has_front: bool,
    ) -> Result<Installation<'a>> {
        let package = needs_package.then(|| host.package(packages)).transpose();
        let kind = package.as_ref().ok().and_then(|it| Some(it.as_ref()?.kind));
        let has_manager = kind
            .or(host.kinds.first().copied())
            .is_some_and(|it| it.has_manager());
        let (mut downloads, mut gets_caddy, mut offers) = (Vec::new(), false, None);
        let mut problems = Vec::from_iter(package.as_ref().err().map(|it| format!("{it:#}")));
        let directory = packages.directory();
        for (program, mut supply) in host.lacking_programs(has_front) {
            if program == Program::Restic && !needs_package {
                continue;
            }
            if let Some(download) = program.download_in(directory, &host.processor) {
                downloads.push(download);
                continue;
            }
            if supply == Supply::Absent && has_manager {
                if offers.is_none() {
                    offers = Some(host.offers().await);
                }
                supply = offers.map_or(supply, |it| it[program as usize]);
            }
            let lack = || {
                format!(
                    "{host}: {}",
                    program.describe_lack(supply, directory, &host.processor)
                )
            };
            match (program, supply) {
                (Program::Caddy, Supply::Good) => gets_caddy = true,
                (Program::Caddy, _) => problems.push(lack()),
                // the package recommends it
                (Program::Restic, Supply::Good) => {}
                (Program::Restic, _) => output::eprint(&lack()),
            }
        }
        ensure!(problems.is_empty(), "{}", problems.join("\n"));
        Ok(Installation {
            host,
            package: package?,
            downloads,
            gets_caddy,
        })
    }

    /// Whether a running fleetd restarts.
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

    /// Runs a script on a file of this computer.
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
            .filter(move |(it, _)| has_front || *it != Program::Caddy);
        needed.filter(|(_, supply)| *supply != Supply::Good)
    }

    /// What the distribution has, in the order of [`Program`]. If it does not tell, the installation shows
    /// that.
    async fn offers(&self) -> [Supply; 2] {
        let answer = self
            .shell
            .run(include_str!("offers.sh"), &[])
            .await
            .unwrap_or_default();
        let mut lines = answer.lines();
        [Program::Caddy, Program::Restic].map(|it| it.supply(lines.next().unwrap_or("unknown")))
    }
}
