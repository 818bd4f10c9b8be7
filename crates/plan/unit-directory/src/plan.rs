//! From a directory, or an earlier deployment, to the plan of the next deployment.

use std::collections::BTreeMap;
use std::sync::Arc;

use api_types::v2;
use api_types::warning::{Finding, Warning, WarningKind, Weight, plain_verdict};
use deployment_plan::{Effect, Origin, Request};
use model::deployment::CredentialAction;
use model::{Cluster, Phase, requirements};
use unitfile::UnitName;

use crate::activation::manual_jobs;
use crate::boundary::Boundary;
use crate::dependents::{lost_dependencies, removed_networks};
use crate::describe::{Description, planned_progress};
use crate::destroyed_set::lost_credentials;
use crate::misspelt::{misspelt_order, unknown_names};
use crate::other_directory::other_directory;
use crate::separated::separated_units;
use crate::unmanaged::{fenced_instances, outdated_instances};
use crate::unused_files::{check_compose, check_pruning, unused_files};
use crate::{DesiredUnitError, KnownCredentials, Refusal, UnitDirectory, data, desired_units};

/// What a request changes in a cluster.
#[derive(Debug)]
pub struct Plan {
    /// The deployment to record.
    pub deployment: deployment_plan::Plan,
    /// The unit that starts each unit which is only loaded.
    pub started_by: BTreeMap<UnitName, UnitName>,
    /// What the checks of the files have found. The caller must get a verdict on them from the
    /// warning policy before it records the deployment.
    pub findings: Vec<Finding>,
}

impl Plan {
    /// Plans the deployment of a directory. The files of `options` are not read again.
    ///
    /// # Errors
    /// Everything that keeps the directory from being applied.
    pub fn apply(
        set: &str,
        directory: &mut UnitDirectory,
        options: &v2::ApplyRequest,
        origin: Origin,
        cluster: &Cluster,
        credentials: &KnownCredentials,
    ) -> Result<Self, Refusal> {
        let mut request = Request {
            set: set.into(),
            prune: options.prune,
            take_over: options.take_over,
            is_set_given: !options.default_name,
            atomic: options.atomic,
            canary: options.canary,
            backups: options.backups.unwrap_or_default(),
            variables: options.variables.clone(),
            origin: Origin {
                message: options.message.clone(),
                commit: options.commit.clone(),
                directory: options.directory.clone(),
                ..origin
            },
            ..Request::default()
        };
        // settle the credentials first, because the unit files name their versions
        let credential_warnings =
            credentials.protect_stored_values(&mut request, directory, options.keep_credentials);
        check_compose(directory)?;
        let uncompared = credentials.add_to(&mut request, directory)?;
        let desired = desired_units(directory).map_err(Refusal::of_all)?;
        request.units = optional_instances(directory).map_err(|error| Refusal::of_all([error]))?;
        for (name, unit) in &desired {
            let (file, state) = (Arc::new(unit.file.clone()), Some(unit.state));
            let unit = deployment_plan::DesiredUnit { file, state };
            request.units.insert(name.clone(), unit);
        }
        let mut plan = Plan::new(request, cluster, credentials)?;
        check_pruning(directory, &plan.deployment.content)?;
        // the deployment is planned; the rest collects the findings about it
        if options.default_name {
            // the set is named after the directory, and another directory may have the same name
            let warning = other_directory(&plan.deployment, cluster);
            plan.findings.extend(warning.map(Finding::from));
        }
        plan.findings
            .extend(credential_warnings.into_iter().map(Finding::from));
        let forbidden = forbidden_references(&plan.deployment, directory, options.allow_shared);
        plan.findings.extend(forbidden);
        // paths, ports and names that the units share with other namespaces or sets
        let boundary = Boundary {
            units: desired
                .iter()
                .map(|(name, unit)| (name, &unit.file))
                .collect(),
            set: Some(set),
            credentials: &directory.credentials,
            cluster,
            allow_shared: options.allow_shared,
            is_directory: true,
        };
        plan.findings.extend(boundary.check());
        let warnings = [
            unused_files(directory, &plan.deployment.content, cluster),
            lost_dependencies(&plan.deployment, cluster),
            Vec::from_iter(lost_credentials(set, &plan.deployment.content)),
            separated_units(&desired),
            crate::passwords::locked_out_clients(&plan.deployment),
            data::warnings(&desired, &plan.deployment.content, cluster),
            manual_jobs(&desired)
                .iter()
                .map(not_run)
                .map(Warning::note)
                .collect(),
            misspelt_order(&desired, cluster),
            unknown_names(&desired, &plan.deployment.content, cluster),
            outdated_instances(&desired, &plan.deployment.content),
            fenced_instances(&desired),
            Vec::from_iter(not_compared(&uncompared).map(Warning::note)),
            data::shortfalls(&plan.deployment, cluster),
        ];
        plan.findings
            .extend(warnings.into_iter().flatten().map(Finding::from));
        let activated = desired.into_values();
        let activated = activated.filter_map(|unit| Some((unit.name, unit.started_by?)));
        plan.started_by = activated.collect();
        Ok(plan)
    }

    /// Plans the request of [`Request::undo`]. With `keep_credentials`, it deletes no credential.
    ///
    /// # Errors
    /// Everything that keeps the request from being carried out.
    pub fn undo(
        mut request: Request,
        keep_credentials: bool,
        cluster: &Cluster,
        credentials: &KnownCredentials,
    ) -> Result<Self, Refusal> {
        if keep_credentials {
            let later = credentials.others(&request, CredentialAction::Unchanged);
            request.credentials.extend(later);
        }
        let set = cluster.sets.get(&request.set);
        let target = set
            .zip(request.undoes)
            .and_then(|(set, number)| set.get(number));
        let unproved = target
            .filter(|deployment| deployment.phase != Phase::Succeeded)
            .map(|deployment| {
                WarningKind::UnprovedDeployment.says(format!(
                    "deployment {} has not succeeded",
                    deployment.number
                ))
            });
        let warnings = unproved.into_iter();
        let warnings = warnings.chain(credentials.returning_values(&request));
        let warnings = warnings.chain(data::undo_warnings(&request, cluster));
        let boundary = Boundary {
            units: request
                .units
                .iter()
                .map(|(name, unit)| (name, &*unit.file))
                .collect(),
            set: Some(&request.set),
            credentials: &BTreeMap::new(),
            cluster,
            allow_shared: false,
            is_directory: false,
        };
        let mut findings = Vec::from_iter(warnings.map(Finding::from));
        // an undo reports only the sharing that affects another unit, and no mere doubts
        findings.extend(
            boundary
                .check()
                .into_iter()
                .filter(|finding| finding.weight != Weight::Doubt),
        );
        let plan = Plan::new(request, cluster, credentials)?;
        findings.extend(
            data::shortfalls(&plan.deployment, cluster)
                .into_iter()
                .map(Finding::from),
        );
        Ok(Plan { findings, ..plan })
    }

    /// Plans a request whose unit files name the versions of their credentials.
    pub(crate) fn new(
        mut request: Request,
        cluster: &Cluster,
        credentials: &KnownCredentials,
    ) -> Result<Self, Refusal> {
        credentials.compare(&mut request, cluster)?;
        Ok(Plan {
            deployment: deployment_plan::plan(cluster, &request).map_err(Refusal::of_all)?,
            started_by: BTreeMap::new(),
            findings: Vec::new(),
        })
    }

    /// The plan as the API returns it. `cluster` is the one that it was made for.
    pub fn describe(&self, cluster: &Cluster) -> v2::Plan {
        let plan = &self.deployment;
        let existing = match plan.effect {
            Effect::Record => None,
            Effect::Join(number) | Effect::Unchanged(number) => {
                cluster.sets.get(&plan.set).and_then(|set| set.get(number))
            }
        };
        let header = existing.unwrap_or(&plan.deployment);
        let description = Description {
            cluster,
            content: &plan.content,
            files: &plan.files,
            started_by: &self.started_by,
            with_unchanged: false,
        };
        let progress = |unit: &_| match plan.effect {
            Effect::Join(_) => cluster.unit_progress(header, unit),
            Effect::Record | Effect::Unchanged(_) => planned_progress(unit),
        };
        v2::Plan {
            deployment: description.deployment(&plan.set, header, progress),
            changes: plan.has_changes(),
            joined: matches!(plan.effect, Effect::Join(_)),
            warnings: plain_verdict(&self.findings).unwrap_or_default(),
            shortfalls: data::shortfalls(plan, cluster),
            backups: plan.backups.iter().map(ToString::to_string).collect(),
            skipped: plan.skipped.iter().map(ToString::to_string).collect(),
        }
    }
}

/// Finds the Quadlets that join a network which the deployment removes, and the credentials that
/// contain a path which the namespace renames, such as `/var/lib/db` for `/var/lib/staging--db`.
fn forbidden_references(
    deployment: &deployment_plan::Plan,
    directory: &UnitDirectory,
    allow_shared: bool,
) -> Vec<Finding> {
    let mut errors = Vec::from_iter(removed_networks(deployment));
    if !allow_shared && let Some(scope) = directory.scope() {
        for (name, value) in &directory.credentials {
            errors.extend(scope.refuse_credential(name, value));
        }
    }
    errors.into_iter().map(Finding::forbidden).collect()
}

/// Returns the files of the instances that have drop-ins of their own, such as `web@7.service.d/`.
/// They have no desired state, because a drop-in alone does not create an instance.
fn optional_instances(
    directory: &UnitDirectory,
) -> Result<BTreeMap<UnitName, deployment_plan::DesiredUnit>, DesiredUnitError> {
    let mut units = BTreeMap::new();
    let mut size = 0;
    for name in directory.instances_with_drop_ins() {
        let Some(file) = directory.unit_file(&name)? else {
            continue;
        };
        crate::desired::count_size(&mut size, &name, &file)?;
        if let Err(source) = requirements::validate(&name, &file) {
            return Err(DesiredUnitError::Requirements { name, source });
        }
        let file = Arc::new(file);
        units.insert(name, deployment_plan::DesiredUnit { file, state: None });
    }
    Ok(units)
}

fn not_run(job: &UnitName) -> String {
    format!("{job} has no [Install] section, and is only loaded; \"fleetctl start {job}\" runs it")
}

fn not_compared(credentials: &[String]) -> Option<String> {
    let names: Vec<&str> = credentials.iter().map(String::as_str).collect();
    (!names.is_empty()).then(|| {
        format!(
            "Credentials that count as unchanged, because a viewer cannot compare values: {}",
            model::text::names(&names)
        )
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Plans the set `shop`, whose credential `key` has three bytes in the version `v1`.
    fn plan(files: &[(&str, &str)], version: Option<Option<&str>>) -> Result<v2::Plan, Refusal> {
        let file = |&(path, text): &(&str, &str)| v2::DirectoryFile {
            path: path.to_owned(),
            text: Some(text.to_owned()),
            ..v2::DirectoryFile::default()
        };
        let request = v2::ApplyRequest {
            files: files.iter().map(file).collect(),
            prune: true,
            ..v2::ApplyRequest::default()
        };
        let mut credentials = KnownCredentials::new(vec![v2::Credential {
            name: "key".to_owned(),
            version: "v1".to_owned(),
            size: 3,
            set: "shop".to_owned(),
            ..v2::Credential::default()
        }]);
        let by_name =
            |version: Option<&str>| version.map(|version| ("key".to_owned(), version.to_owned()));
        credentials.versions = version.map(|version| by_name(version).into_iter().collect());
        let directory = &mut UnitDirectory::from_request(&request.files)?;
        let (origin, cluster) = (Origin::default(), &Cluster::default());
        let plan = Plan::apply("shop", directory, &request, origin, cluster, &credentials)?;
        Ok(plan.describe(cluster))
    }

    #[test]
    fn without_a_comparison_only_the_size_of_a_value_matters() {
        let of_viewer = |value| plan(&[("credentials/key", value)], None).unwrap();
        assert_eq!(of_viewer("abc"), of_viewer("xyz"));
        assert!(!of_viewer("abc").changes && of_viewer("abc").warnings[0].line.ends_with(": key"));
        assert!(of_viewer("abcd").changes);
        let of_operator = |version| plan(&[("credentials/key", "abc")], Some(version)).unwrap();
        assert!(!of_operator(Some("v1")).changes);
        assert!(of_operator(None).changes);
    }

    #[test]
    fn an_optional_file_replaces_no_value_from_a_command() {
        let apply = |path: &str, set: &str, overridden, option| {
            let file = v2::DirectoryFile {
                path: path.to_owned(),
                text: Some("sample".to_owned()),
                ..v2::DirectoryFile::default()
            };
            let request = v2::ApplyRequest {
                take_over: option == "take-over",
                keep_credentials: option == "keep",
                ..v2::ApplyRequest::default()
            };
            let mut credentials = KnownCredentials::new(vec![v2::Credential {
                name: "key".to_owned(),
                version: "v1".to_owned(),
                set: set.to_owned(),
                overridden,
                ..v2::Credential::default()
            }]);
            credentials.versions = Some(BTreeMap::new());
            let directory = &mut UnitDirectory::from_request(&[file]).unwrap();
            let (origin, cluster) = (Origin::default(), &Cluster::default());
            let plan = Plan::apply("shop", directory, &request, origin, cluster, &credentials);
            let plan = plan.unwrap().describe(cluster);
            (plan.changes, plan.warnings.len())
        };
        let nested = "dev/credentials/key";
        assert_eq!(apply(nested, "", false, ""), (false, 1));
        assert_eq!(apply(nested, "shop", true, ""), (false, 1));
        assert_eq!(apply(nested, "shop", false, ""), (true, 0));
        assert_eq!(apply(nested, "", false, "take-over"), (true, 0));
        assert_eq!(apply("credentials/key", "", false, ""), (true, 1));
        assert_eq!(apply("credentials/key", "shop", true, "keep"), (false, 0));
        assert_eq!(apply("credentials/key", "shop", false, "keep"), (true, 0));
    }

    #[test]
    fn sources_of_unit_files_do_not_prune_a_set() {
        for source in [
            "db.service.j2",
            "a/db.timer.in",
            "db.service-tmpl",
            "db.tmpl",
        ] {
            let refusal = plan(&[(source, "")], None).unwrap_err();
            assert!(refusal.0[0].contains(source), "{refusal}");
        }
        for other in [
            "README.md",
            "db.service~",
            "service.txt",
            "db.service.disabled",
        ] {
            assert!(plan(&[(other, "")], None).unwrap().changes, "{other}");
        }
    }

    #[test]
    fn a_compose_file_alone_is_refused() {
        let compose = ("compose.yaml", "");
        let refusal = plan(&[compose], None).unwrap_err();
        assert!(
            refusal.0[0].contains("fleetctl convert compose.yaml DIRECTORY"),
            "{refusal}"
        );
        assert!(plan(&[compose, ("a.service", "[Service]\nA=1\n")], None).is_ok());
    }

    #[test]
    fn a_quadlet_job_that_nothing_starts_is_only_loaded() {
        let job = "[Service]\nType=oneshot\n[X-Fleet]\nQuadlet=job.container\n";
        let is_run = |lines: &str| {
            let db = format!("{lines}\n[X-Fleet]\nQuadlet=db.container\n");
            let plan = plan(&[("job.service", job), ("db.service", &db)], None).unwrap();
            let mut units = plan.deployment.units.into_iter();
            let job = units.find(|unit| unit.name == "job.service").unwrap();
            job.desired_state == model::DesiredState::Launched
        };
        assert!(!is_run("[Install]\nWantedBy=default.target"));
        assert!(is_run(
            "[Install]\nWantedBy=default.target\n[Unit]\nAfter=job.service"
        ));
        assert!(is_run(
            "[Install]\nX-Quadlet=db.container\nWantedBy=a-pod.service"
        ));
        assert!(is_run(""));
    }

    #[test]
    fn instances_do_not_multiply_a_request_without_limit() {
        let value = "x".repeat(500_000);
        let template = format!("[Service]\nA={value}\n[X-Fleet]\nInstances=10000\n");
        let refusal = plan(&[("web@.service", &template)], None).unwrap_err();
        assert!(refusal.0[0].contains("bytes of unit files"), "{refusal}");
    }
}
