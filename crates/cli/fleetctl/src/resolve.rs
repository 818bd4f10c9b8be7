//! Finds the unit files for unit arguments: in the cluster, in a local file, or in a template.
//!
//! All units are resolved and validated before a command changes anything. Most errors have the
//! texts of fleet 1.0.

use std::collections::HashMap;
use std::io;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use api_types::v2::UnitStatus;
use api_types::warning::WarningKind;
use application::Target;
use client::{Client, UnitWatch, unit_file};
use local_units::credentials::CredentialVersions;
use local_units::files::LocalTrees;
use local_units::local_file::{self, MAX_SOURCE_BYTES};
use local_units::quadlets::LocalQuadlets;
use local_units::variables::keep_values;
use model::requirements::instance_file;
use model::{DesiredState, requirements};
use terminal::{output, warnings};
use unit_directory::Scope;
use unitfile::{UnitFile, UnitName};

use crate::unit_argument::{UnitArgument, wider};

/// A unit with what to do about its unit file.
#[derive(Debug, Clone)]
pub(crate) struct ResolvedUnit {
    /// The unit's name.
    pub(crate) name: UnitName,
    /// Its current status.
    pub(crate) status: UnitStatus,
    /// What to do about its unit file.
    pub(crate) file: FileAction,
}

/// What to do about the unit file of a unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FileAction {
    /// Submit this file: the unit is new, or is to be replaced.
    Submit(UnitFile),
    /// The cluster has the file.
    Keep,
    /// The file cannot be replaced in the unit's current state; the unit is to be left alone.
    CannotReplace,
}

/// Neither the cluster nor a local file has a unit.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct UnknownUnit {
    /// The unit's name.
    pub(crate) name: UnitName,
    /// The text of fleet 1.0.
    message: String,
}

/// Resolves all arguments, sends the files of the units that are to be submitted (`Files=`), and opens
/// a watch on the units. `replace_up_to` is the highest desired state in which a unit file may be
/// replaced; with `None`, a differing file only causes a warning. For example,
/// `load --replace` replaces the file of a loaded unit, but not that of a launched one.
///
/// # Errors
/// If one argument cannot be resolved.
pub(crate) async fn resolve(
    client: &Client,
    arguments: &[UnitArgument],
    replace_up_to: Option<DesiredState>,
) -> anyhow::Result<(Vec<ResolvedUnit>, UnitWatch)> {
    arguments.iter().try_for_each(refuse_directory)?;
    let names: Vec<UnitName> = arguments.iter().map(parse_name).collect::<Result<_, _>>()?;
    let (statuses, watch) = client
        .watch_units(names.iter().map(ToString::to_string).collect())
        .await
        .with_context(|| request_failed(names.first().map_or("", UnitName::as_str)))?;
    let mut resolver = Resolver::new(client, replace_up_to, arguments).await?;
    let mut units = Vec::with_capacity(names.len());
    for ((argument, name), status) in arguments.iter().zip(names).zip(statuses) {
        let file = if status.exists {
            resolver.compare_file(argument, &name, &status).await?
        } else {
            FileAction::Submit(resolver.find_file(argument, &name).await?)
        };
        units.push(validate(name, status, file)?);
    }
    let mut submitted = Vec::from_iter(units.iter_mut().filter_map(|unit| match &mut unit.file {
        FileAction::Submit(file) => Some((&unit.name, file)),
        FileAction::Keep | FileAction::CannotReplace => None,
    }));
    resolver.quadlets.prepare(client, &mut submitted).await?;
    let files = submitted.iter().map(|(_, file)| &**file);
    resolver.trees.upload(client, files).await?;
    Ok((units, watch))
}

/// As [`resolve`], whose result is the inner one. If that fails, the arguments without a local file get
/// their [wider meaning](wider::widen), and it tries again.
///
/// # Errors
/// An argument has several meanings.
pub(crate) async fn resolve_or_widen(
    client: &Client,
    arguments: Vec<UnitArgument>,
    replace_up_to: Option<DesiredState>,
    select: impl AsyncFn(&UnitArgument, &Target) -> anyhow::Result<Vec<String>>,
) -> anyhow::Result<anyhow::Result<(Vec<ResolvedUnit>, UnitWatch)>> {
    let resolved = resolve(client, &arguments, replace_up_to).await;
    if resolved.is_ok() {
        return Ok(resolved);
    }
    let unless_local = async |argument: &UnitArgument, target: &Target| {
        if argument.is_local() {
            Ok(Vec::new())
        } else {
            select(argument, target).await
        }
    };
    let widened = wider::widen(client, arguments.clone(), unless_local).await?;
    if widened == arguments {
        return Ok(resolved);
    }
    Ok(resolve(client, &widened, replace_up_to).await)
}

/// Returns the unit files for a simulation: first a local one, then that of the cluster, then a
/// template. Sends nothing, and needs no credentials.
///
/// # Errors
/// If one argument cannot be resolved.
pub(crate) async fn simulated_files(
    client: &Client,
    arguments: &[UnitArgument],
) -> anyhow::Result<Vec<UnitFile>> {
    let (mut resolver, mut files) = (Resolver::new(client, None, arguments).await?, Vec::new());
    resolver.credentials = None;
    for argument in arguments {
        refuse_directory(argument)?;
        let name = parse_name(argument)?;
        files.push(match client.unit(name.as_str()).await? {
            Some(unit) if !argument.path.is_file() => unit_file(&unit)?,
            _ => resolver.find_file(argument, &name).await?,
        });
    }
    Ok(files)
}

/// Finds the unit files for one command.
struct Resolver<'a> {
    client: &'a Client,
    /// With `--replace`: the highest desired state in which a unit file may be replaced.
    replace_up_to: Option<DesiredState>,
    /// The templates requested so far; `None` for one that the cluster does not have.
    templates: HashMap<UnitName, Option<UnitFile>>,
    /// `None` in a simulation, which needs no versions of credentials.
    credentials: Option<CredentialVersions<'a>>,
    /// The local files that the units name in `Files=`.
    trees: LocalTrees,
    quadlets: LocalQuadlets,
    /// Translates unit files to the chosen namespace, if there is one.
    scope: Option<Scope>,
}

impl<'a> Resolver<'a> {
    /// Creates a resolver. In a namespace, it first adds the local files of all arguments to the
    /// scope, so that these units can refer to each other. An unreadable file is reported later,
    /// when its argument is resolved.
    async fn new(
        client: &'a Client,
        replace_up_to: Option<DesiredState>,
        arguments: &[UnitArgument],
    ) -> anyhow::Result<Self> {
        let mut resolver = Resolver {
            client,
            replace_up_to,
            templates: HashMap::new(),
            credentials: Some(CredentialVersions::new(client)),
            trees: LocalTrees::default(),
            quadlets: LocalQuadlets::default(),
            scope: None,
        };
        if let Some(mut scope) = crate::namespace::scope(client).await? {
            for argument in arguments {
                let name = parse_name(argument)?;
                for name in [Some(name.clone()), name.template()].into_iter().flatten() {
                    let path = argument.sibling(name.as_str());
                    if let Ok(Some(file)) = resolver.read_source(&path).await {
                        scope.add(&name, &file);
                    }
                }
            }
            resolver.scope = Some(scope);
        }
        Ok(resolver)
    }

    /// Reads a local unit file, or the Quadlet in its place.
    async fn read_source(&mut self, path: &Path) -> anyhow::Result<Option<UnitFile>> {
        match read_file(path)? {
            None => self.quadlets.unit_file(self.client, path).await,
            file => Ok(file),
        }
    }

    /// Finds the file of a unit that the cluster does not have: a local file, or a template.
    async fn find_file(
        &mut self,
        argument: &UnitArgument,
        name: &UnitName,
    ) -> anyhow::Result<UnitFile> {
        if let Some(file) = self.read_for_cluster(argument, &argument.path).await? {
            return Ok(file);
        }
        let unknown = |message| UnknownUnit {
            name: name.clone(),
            message,
        };
        let Some(template) = name.template() else {
            bail!(unknown(format!(
                "unable to find Unit({name}) in Registry or on filesystem"
            )));
        };
        let local_path = argument.sibling(template.as_str());
        if let Some(file) = self.template_in_cluster(&template).await? {
            if let Ok(Some(local)) = self.read_for_cluster(argument, &local_path).await
                && local.hash() != file.hash()
            {
                warn_of_difference(&template, "template unit", &argument.path);
            }
            return Ok(instance_file(&file));
        }
        let local = self.read_for_cluster(argument, &local_path).await?;
        local.as_ref().map(instance_file).with_context(|| {
            unknown(format!(
                "failed getting Unit({}) from template: unable to find template Unit({template}) \
                 in Registry or on filesystem",
                argument.text
            ))
        })
    }

    /// The file of a template in the cluster. Requested once per template.
    async fn template_in_cluster(&mut self, name: &UnitName) -> anyhow::Result<Option<UnitFile>> {
        if let Some(file) = self.templates.get(name) {
            return Ok(file.clone());
        }
        let unit = self
            .client
            .unit(name.as_str())
            .await
            .with_context(|| request_failed(name.as_str()))?;
        let file = unit.and_then(|unit| unit_file(&unit).ok());
        self.templates.insert(name.clone(), file.clone());
        Ok(file)
    }

    /// Compares the local file of a unit with the one that the cluster has.
    async fn compare_file(
        &mut self,
        argument: &UnitArgument,
        name: &UnitName,
        status: &UnitStatus,
    ) -> anyhow::Result<FileAction> {
        let Some(replace_up_to) = self.replace_up_to else {
            match self.local_file(argument, name).await {
                Ok((Some(file), kind)) if self.differs(name, status, &file).await => {
                    warn_of_difference(name, kind, &argument.path);
                }
                Ok(_) => {}
                Err(error) => warnings::warn(&WarningKind::FileDiffers.says(format!("{error:#}"))),
            }
            return Ok(FileAction::Keep);
        };
        let (Some(file), _) = self.local_file(argument, name).await? else {
            bail!(
                "error replacing Unit({}): there is no local unit file for it",
                argument.text
            );
        };
        let file = keep_values(self.client, name, file).await?;
        if !self.differs(name, status, &file).await {
            output::print(&format!(
                "Found same Unit({name}) in Registry, nothing to do"
            ));
            return Ok(FileAction::Keep);
        }
        let desired_state: DesiredState = status.desired_state.known().unwrap_or_default();
        if desired_state > replace_up_to {
            warnings::warn(&WarningKind::FileDiffers.with_line(format!(
                "Warning: can not replace Unit({name}) in state '{}', use the appropriate command",
                status.desired_state
            )));
            return Ok(FileAction::CannotReplace);
        }
        Ok(FileAction::Submit(file))
    }

    /// Whether `file` differs in meaning from the unit's file in the cluster. Always true while a
    /// rollout is about to give the unit another file, so that submitting `file` ends that rollout.
    async fn differs(&self, name: &UnitName, status: &UnitStatus, file: &UnitFile) -> bool {
        if !status.next_hash.is_empty() {
            return true;
        }
        if file.hash().to_string() == status.hash {
            return false;
        }
        let unit = self.client.unit(name.as_str()).await.ok().flatten();
        let stored = unit.and_then(|unit| unit_file(&unit).ok());
        !stored.is_some_and(|stored| stored.means_the_same(file))
    }

    /// Reads the local file of a unit, or else that of its template. Also returns its kind, as
    /// warnings call it.
    async fn local_file(
        &mut self,
        argument: &UnitArgument,
        name: &UnitName,
    ) -> anyhow::Result<(Option<UnitFile>, &'static str)> {
        let own_file = self.read_for_cluster(argument, &argument.path).await?;
        match (own_file, name.template()) {
            (None, Some(template)) => {
                let path = argument.sibling(template.as_str());
                let file = self.read_for_cluster(argument, &path).await?;
                Ok((file.as_ref().map(instance_file), "template unit"))
            }
            (own_file, _) => Ok((own_file, "unit")),
        }
    }

    /// Reads a local unit file, and returns it as the cluster would store it: with the digest of
    /// its `Files=`, the names of its namespace, and the versions of its credentials. `None` if it
    /// does not exist.
    async fn read_for_cluster(
        &mut self,
        argument: &UnitArgument,
        path: &Path,
    ) -> anyhow::Result<Option<UnitFile>> {
        let failed = || format!("failed getting Unit({}) from file", argument.text);
        let Some(file) = self.read_source(path).await.with_context(failed)? else {
            return Ok(None);
        };
        let name = parse_name(argument)?;
        let written_name = UnitName::parse(self.client.namespace().plain(name.as_str()))?;
        let directory = path.parent().unwrap_or(Path::new(""));
        let pinned = self.trees.pin(&written_name, file, directory);
        let mut file = pinned.with_context(failed)?;
        if let Some(scope) = &self.scope {
            file = scope.translate(&name, &file).with_context(failed)?;
        }
        if let Some(credentials) = &mut self.credentials {
            file = credentials.add_to(file).await.with_context(failed)?;
        }
        Ok(Some(file))
    }
}

fn request_failed(unit: &str) -> String {
    format!("error retrieving Unit({unit}) from Registry")
}

/// Refuses the path of a directory, which would otherwise be taken for a unit of that name. A name
/// without a slash always names a unit.
fn refuse_directory(argument: &UnitArgument) -> anyhow::Result<()> {
    let path = Path::new(&argument.text);
    let is_path = argument.text.contains('/');
    if is_path && path.is_dir() && !argument.path.exists() {
        let files = path.join("*.service");
        bail!("{path:?} is a directory; name unit files, such as {files:?}");
    }
    Ok(())
}

fn parse_name(argument: &UnitArgument) -> anyhow::Result<UnitName> {
    let text = &argument.text;
    ensure!(!argument.is_pattern(), "no unit matches {text:?}");
    UnitName::parse(&argument.name).with_context(|| format!("{text:?} is not a valid unit name"))
}

/// Reads a local unit file. `None` if it does not exist.
fn read_file(path: &Path) -> anyhow::Result<Option<UnitFile>> {
    let bytes = match local_file::read(path, MAX_SOURCE_BYTES) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        result => result.with_context(|| format!("cannot read {path:?}"))?,
    };
    let file = UnitFile::parse(&bytes).with_context(|| path.display().to_string())?;
    Ok(Some(file))
}

fn warn_of_difference(name: &UnitName, kind: &str, path: &Path) {
    warnings::warn(&WarningKind::FileDiffers.says(format!(
        "Unit {name} in registry differs from local {kind} file {}. Add --replace to override.",
        path.display()
    )));
}

/// Validates the file that is to be submitted, if any.
fn validate(name: UnitName, status: UnitStatus, file: FileAction) -> anyhow::Result<ResolvedUnit> {
    if let FileAction::Submit(new_file) = &file {
        ensure!(
            !new_file.options().is_empty(),
            "failed creating unit {name}: unit does not exist and options field empty"
        );
        requirements::validate(&name, new_file)
            .with_context(|| format!("failed creating unit {name}"))?;
        for mistake in local_units::check::template_mistakes(&name, new_file) {
            warnings::warn(&WarningKind::UnitFile.says(format!("{name}: {mistake}")));
        }
    }
    Ok(ResolvedUnit { name, status, file })
}
