//! A directory of unit files and drop-ins, as systemd reads `/etc/systemd/system`.
//!
//! Sub-directories only serve the operator: the units of all of them share their names. Drop-ins are
//! merged into the unit file by appending their options, which means the same to systemd.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use api_types::v2::ApplyRequest;
use model::credentials::{is_credential_name, used_credentials, with_credential_versions};
use model::requirements::{SECTION, instance_file};
use model::{Cluster, Namespace};
use unitfile::{UnitFile, UnitName, UnitOption, drop_in_targets};

use crate::{DirectoryError, FileKind, Refusal, Scope, SourceFile};

/// The unit files and drop-ins of a directory.
#[derive(Debug, Default)]
pub struct UnitDirectory {
    /// Unit files by unit, without drop-ins.
    units: BTreeMap<UnitName, ParsedFile>,
    /// The files of drop-in directories, by the name of the directory without `.d`, and by file
    /// name.
    drop_ins: BTreeMap<String, BTreeMap<String, ParsedFile>>,
    /// The values of credentials by name.
    pub credentials: BTreeMap<String, Vec<u8>>,
    /// The file of each credential, to report two files with one name and different values.
    credential_paths: BTreeMap<String, PathBuf>,
    /// The versions of credentials that the unit files get.
    pub credential_versions: BTreeMap<String, String>,
    /// Files that systemd would not read.
    pub ignored: Vec<PathBuf>,
    /// Its namespace. The names of units, drop-in directories and credentials have the prefix.
    scope: Option<Scope>,
}

#[derive(Debug)]
struct ParsedFile {
    /// The path below the directory.
    path: PathBuf,
    file: UnitFile,
}

impl UnitDirectory {
    /// Reads the files of a directory.
    ///
    /// # Errors
    /// Everything that is wrong with the files.
    pub fn new(files: &[SourceFile]) -> Result<Self, Vec<DirectoryError>> {
        let mut directory = UnitDirectory::default();
        let mut errors = Vec::new();
        for file in files {
            if let Err(error) = directory.add(file) {
                errors.push(error);
            }
        }
        // after an error, the drop-ins of an unreadable unit file would look stray
        if errors.is_empty() {
            errors = directory.stray_drop_ins();
        }
        if errors.is_empty() {
            Ok(directory)
        } else {
            Err(errors)
        }
    }

    /// Moves the directory into the namespace of a request for `set`, if that has one.
    ///
    /// In `staging`, web.service becomes `staging--web.service`. Its `After=db.service` gets the
    /// prefix too, if the directory has db.service or the cluster keeps `staging--db.service`.
    ///
    /// # Errors
    /// A name becomes too long.
    pub fn in_namespace(
        mut self,
        request: &ApplyRequest,
        set: &str,
        cluster: &Cluster,
    ) -> Result<Self, Refusal> {
        let Some(namespace) = &request.namespace else {
            return Ok(self);
        };
        let pruned_set = request.prune.then_some(set);
        let scope = self.new_scope(namespace, cluster, pruned_set);
        for (name, source) in std::mem::take(&mut self.units) {
            let path = source.path.clone();
            let name = namespace.unit(&name);
            let name =
                name.map_err(|error| Refusal::new(format!("{}: {error}", path.display())))?;
            insert(&mut self.units, name, &path, source.file)
                .map_err(|error| Refusal::of_all([error]))?;
        }
        // `service.d` applies to all services, whatever their names
        let target = |name: &str| {
            if name.contains('.') {
                namespace.qualify(name)
            } else {
                name.to_owned()
            }
        };
        self.drop_ins = rename(self.drop_ins, target);
        self.credentials = rename(self.credentials, |name| namespace.prefixed(name));
        self.credential_paths = rename(self.credential_paths, |name| namespace.prefixed(name));
        if let Some(name) = self
            .credentials
            .keys()
            .find(|name| !is_credential_name(name))
        {
            return Err(Refusal::new(format!(
                "the name of the credential {name} is too long"
            )));
        }
        self.scope = Some(scope);
        Ok(self)
    }

    /// Collects the units whose names get the prefix where a file refers to them: those of the
    /// directory, and those that the cluster has in the namespace outside of `pruned_set`.
    fn new_scope(
        &self,
        namespace: &Namespace,
        cluster: &Cluster,
        pruned_set: Option<&str>,
    ) -> Scope {
        let mut scope = Scope::new(namespace.clone());
        for name in self.units().cloned().chain(self.instances_with_drop_ins()) {
            // `desired_units` reports the error
            if let Ok(Some(file)) = self.unit_file(&name) {
                scope.add(&name, &file);
            }
        }
        for unit in cluster.units.values() {
            let is_pruned = pruned_set.is_some() && unit.set.as_deref() == pruned_set;
            if let Some(record) = cluster.files.get(&unit.hash)
                && namespace.contains(unit.name.as_str())
                && !is_pruned
            {
                scope.add(&unit.name, &record.file);
            }
        }
        scope
    }

    /// Its namespace.
    pub(crate) fn scope(&self) -> Option<&Scope> {
        self.scope.as_ref()
    }

    /// The units that have a unit file, and the templates.
    pub fn units(&self) -> impl Iterator<Item = &UnitName> {
        self.units.keys()
    }

    /// The file of a credential.
    pub(crate) fn credential_path(&self, name: &str) -> Option<&Path> {
        self.credential_paths.get(name).map(PathBuf::as_path)
    }

    /// The credentials that its units use.
    pub fn used_credentials(&self) -> BTreeSet<String> {
        let with_drop_ins = self
            .drop_ins
            .keys()
            .flat_map(|target| UnitName::parse(target));
        let names = self.units.keys().cloned().chain(with_drop_ins);
        // a drop-in may reset the list of a unit file
        let files = names.filter_map(|name| self.unit_file(&name).ok().flatten());
        let used = files.flat_map(|file| used_credentials(&file));
        used.map(|credential| credential.name).collect()
    }

    /// The file of a unit with its drop-ins and the versions of its credentials. An instance without
    /// a file has that of its template. `None` if there is neither.
    ///
    /// # Errors
    /// If the file and the drop-ins cannot be merged.
    pub fn unit_file(&self, name: &UnitName) -> Result<Option<UnitFile>, DirectoryError> {
        let template = || self.units.get(&name.template()?);
        let Some(source) = self.units.get(name).or_else(template) else {
            return Ok(None);
        };
        let drop_ins = self.drop_ins_of(name);
        if drop_ins.is_empty() && !source.file.options().iter().any(is_reset) {
            return self.complete(name, &source.file, &source.path).map(Some);
        }
        let files = std::iter::once(source).chain(drop_ins);
        let options = files.flat_map(|file| file.file.options()).cloned();
        match UnitFile::from_options(without_resets(options)) {
            Ok(merged) => self.complete(name, &merged, &source.path).map(Some),
            Err(error) => Err(DirectoryError::Merge {
                path: source.path.clone(),
                source: error.kind,
            }),
        }
    }

    /// Drops an instance's `Instances=`, applies the namespace, and adds credential versions.
    fn complete(
        &self,
        name: &UnitName,
        file: &UnitFile,
        path: &Path,
    ) -> Result<UnitFile, DirectoryError> {
        let mut file = without_instances(name, file);
        if let Some(scope) = &self.scope {
            file = scope.translate(name, &file).map_err(|source| {
                let path = path.to_owned();
                DirectoryError::Namespace { path, source }
            })?;
        }
        Ok(with_credential_versions(&file, &self.credential_versions))
    }

    /// The instances that have a drop-in directory of their own.
    pub fn instances_with_drop_ins(&self) -> impl Iterator<Item = UnitName> {
        let names = self
            .drop_ins
            .keys()
            .flat_map(|target| UnitName::parse(target));
        names.filter(|name| name.template().is_some())
    }

    fn add(&mut self, source: &SourceFile) -> Result<(), DirectoryError> {
        let SourceFile { path, kind, .. } = source;
        match kind.clone() {
            FileKind::Unit(name) => {
                check_alias(&name, source)?;
                let parsed = source.parse()?;
                if parsed.options().is_empty() {
                    return Err(DirectoryError::Empty(path.clone()));
                }
                insert(&mut self.units, name, path, parsed)
            }
            FileKind::DropIn { target, file_name } => {
                let parsed = source.parse()?;
                let drop_ins = self.drop_ins.entry(target).or_default();
                insert(drop_ins, file_name, path, parsed)
            }
            FileKind::Credential(name) => {
                let earlier_path = self.credential_paths.insert(name.clone(), path.clone());
                if let Some(first) = earlier_path
                    && self.credentials.get(&name) != Some(&source.content)
                {
                    let second = path.clone();
                    return Err(DirectoryError::Duplicate { first, second });
                }
                self.credentials.insert(name, source.content.clone());
                Ok(())
            }
            FileKind::Other => {
                self.ignored.push(path.clone());
                Ok(())
            }
        }
    }

    /// The drop-ins that apply to a unit, in the order in which systemd reads them: by file name. Of
    /// several files of the same name, only the one in the most specific directory applies.
    fn drop_ins_of(&self, name: &UnitName) -> Vec<&ParsedFile> {
        let mut by_file_name: BTreeMap<&String, &ParsedFile> = BTreeMap::new();
        for target in drop_in_targets(name) {
            for (file_name, drop_in) in self.drop_ins.get(&target).into_iter().flatten() {
                by_file_name.entry(file_name).or_insert(drop_in);
            }
        }
        by_file_name.into_values().collect()
    }

    /// Drop-in directories that no unit of the directory can have.
    fn stray_drop_ins(&self) -> Vec<DirectoryError> {
        let mut targets: BTreeSet<String> = self.units.keys().flat_map(drop_in_targets).collect();
        let instances = self.drop_ins.keys().filter_map(|target| {
            let template = UnitName::parse(target).ok()?.template()?;
            self.units.contains_key(&template).then(|| target.clone())
        });
        targets.extend(instances);
        let stray = self
            .drop_ins
            .iter()
            .filter(|(target, _)| !targets.contains(*target));
        let first_files = stray.filter_map(|(_, files)| files.values().next());
        first_files
            .map(|file| DirectoryError::StrayDropIn(file.path.clone()))
            .collect()
    }
}

fn rename<T>(map: BTreeMap<String, T>, name: impl Fn(&str) -> String) -> BTreeMap<String, T> {
    map.into_iter()
        .map(|(key, value)| (name(&key), value))
        .collect()
}

/// Adds a file, unless another one has the same name.
fn insert<K: Ord>(
    files: &mut BTreeMap<K, ParsedFile>,
    key: K,
    path: &Path,
    file: UnitFile,
) -> Result<(), DirectoryError> {
    if let Some(first) = files.get(&key) {
        return Err(DirectoryError::Duplicate {
            first: first.path.clone(),
            second: path.to_owned(),
        });
    }
    let path = path.to_owned();
    files.insert(key, ParsedFile { path, file });
    Ok(())
}

/// Carries out the empty assignments of `[X-Fleet]`, which forget the earlier values of their option.
/// systemd does that for its own sections.
fn without_resets(options: impl Iterator<Item = UnitOption>) -> Vec<UnitOption> {
    let mut kept: Vec<UnitOption> = Vec::new();
    for option in options {
        if is_reset(&option) {
            kept.retain(|earlier| earlier.section != SECTION || earlier.name != option.name);
        } else {
            kept.push(option);
        }
    }
    kept
}

fn is_reset(option: &UnitOption) -> bool {
    option.section == SECTION && option.value.is_empty()
}

/// `Instances=` belongs to the template, not to its instances.
fn without_instances(name: &UnitName, file: &UnitFile) -> UnitFile {
    if name.is_template() {
        file.clone()
    } else {
        instance_file(file)
    }
}

/// Refuses links that give a unit a second name. A link from an instance to its template is the way
/// to declare a single instance.
fn check_alias(name: &UnitName, source: &SourceFile) -> Result<(), DirectoryError> {
    let Some(target) = &source.link_target else {
        return Ok(());
    };
    if target == name || Some(target) == name.template().as_ref() {
        Ok(())
    } else {
        Err(DirectoryError::Alias {
            path: source.path.clone(),
            target: target.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// A directory with these files, each given as path and content.
    fn directory(files: &[(&str, &str)]) -> Result<UnitDirectory, Vec<String>> {
        let mut sources = Vec::new();
        for (path, content) in files {
            let mut source = SourceFile::new(path.into()).map_err(|error| vec![text(&error)])?;
            source.content = content.replace("; ", "\n").into_bytes();
            sources.push(source);
        }
        UnitDirectory::new(&sources).map_err(|errors| errors.iter().map(text).collect())
    }

    fn text(error: &DirectoryError) -> String {
        crate::error::error_chain(error)
    }

    fn file_of(directory: &UnitDirectory, unit: &str) -> String {
        let file = directory.unit_file(&UnitName::parse(unit).unwrap());
        let text = file.unwrap().unwrap().to_string();
        text.trim_end().replace('\n', "; ")
    }

    fn first_error(files: &[(&str, &str)]) -> String {
        directory(files).unwrap_err().remove(0)
    }

    #[test]
    fn drop_ins_are_appended_in_the_order_of_their_file_names() {
        let directory = directory(&[
            ("app/web.service", "[Service]; ExecStart=/web; User=a"),
            ("app/web.service.d/20-b.conf", "[Service]; User=b"),
            (
                "web.service.d/10-a.conf",
                "[Unit]; After=x; [Service]; User=c",
            ),
        ])
        .unwrap();
        assert_eq!(
            file_of(&directory, "web.service"),
            "[Service]; ExecStart=/web; User=a; User=c; User=b; ; [Unit]; After=x"
        );
    }

    #[test]
    fn the_most_specific_of_equal_file_names_applies() {
        let directory = directory(&[
            ("web@.service", "[Service]; A=0; [X-Fleet]; Instances=2"),
            ("service.d/a.conf", "[Service]; A=1"),
            ("web@.service.d/a.conf", "[Service]; A=2"),
            ("web@.service.d/b.conf", "[Service]; B=2"),
            ("web@1.service.d/a.conf", "[Service]; A=3"),
        ])
        .unwrap();
        let template = "[Service]; A=0; A=2; B=2; ; [X-Fleet]; Instances=2";
        assert_eq!(file_of(&directory, "web@.service"), template);
        assert_eq!(
            file_of(&directory, "web@1.service"),
            "[Service]; A=0; A=3; B=2"
        );
        assert_eq!(
            file_of(&directory, "web@2.service"),
            "[Service]; A=0; A=2; B=2"
        );
    }

    #[test]
    fn an_empty_assignment_resets_a_list() {
        let directory = directory(&[
            (
                "a.service",
                "[Service]; LoadCredential=dev; [X-Fleet]; Conflicts=b; Global=yes",
            ),
            (
                "a.service.d/a.conf",
                "[Service]; LoadCredential=; [X-Fleet]; Conflicts=; Conflicts=c",
            ),
        ])
        .unwrap();
        assert!(file_of(&directory, "a.service").ends_with("[X-Fleet]; Global=yes; Conflicts=c"));
        assert_eq!(directory.used_credentials(), BTreeSet::new());
    }

    #[test]
    fn an_instance_may_have_a_file_of_its_own() {
        let directory = directory(&[
            ("web@.service", "[Service]; A=0"),
            ("web@blue.service", "[Service]; A=blue"),
            ("web@.service.d/b.conf", "[Service]; B=1"),
        ])
        .unwrap();
        assert_eq!(
            file_of(&directory, "web@blue.service"),
            "[Service]; A=blue; B=1"
        );
    }

    #[test]
    fn drop_ins_without_a_unit() {
        let service = ("web@.service", "[Service]; A=0");
        let drop_in = "[Service]; A=1";
        assert_eq!(
            first_error(&[service, ("wbe@.service.d/a.conf", drop_in)]),
            "wbe@.service.d/a.conf: the directory has no unit that this drop-in applies to"
        );
        let directory = directory(&[service, ("web@7.service.d/a.conf", drop_in)]).unwrap();
        let instances: Vec<UnitName> = directory.instances_with_drop_ins().collect();
        assert_eq!(instances, [UnitName::parse("web@7.service").unwrap()]);
    }

    #[test]
    fn all_errors_are_reported() {
        let errors = directory(&[
            ("a.service", "[Service]; nonsense"),
            ("b.service", "# nothing"),
            ("c.service", "[Service]; A=1"),
            ("d/c.service", "[Service]; A=2"),
        ])
        .unwrap_err();
        assert_eq!(
            errors,
            [
                "a.service: line 2: unexpected newline encountered while parsing option name",
                "b.service: the unit file has no options",
                "d/c.service: c.service has the same name; keep one of them",
            ]
        );
    }

    #[test]
    fn a_drop_in_does_not_continue_the_last_line_of_the_unit_file() {
        let unit = ("web.service", "[Service]; ExecStart=/web \\");
        let drop_in = (
            "web.service.d/a.conf",
            "[Service]; B=1; [Install]; WantedBy=x.target",
        );
        let file = file_of(&directory(&[unit, drop_in]).unwrap(), "web.service");
        assert_eq!(
            file,
            "[Service]; ExecStart=/web \\; ; B=1; ; [Install]; WantedBy=x.target"
        );
    }

    #[test]
    fn links_between_units() {
        let linked = |name: &str, target: &str| {
            let mut source = SourceFile::new(name.into()).unwrap();
            source.content = b"[Service]\nA=1\n".to_vec();
            source.link_target = UnitName::parse(target).ok();
            UnitDirectory::new(&[source]).map_err(|errors| text(&errors[0]))
        };
        assert!(linked("web@blue.service", "web@.service").is_ok());
        assert_eq!(
            linked("www.service", "web.service").unwrap_err(),
            "www.service: a link to web.service would run it twice; use a template for several instances"
        );
    }
}
