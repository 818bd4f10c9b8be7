//! The requests that plan the next deployment of a set, and record it.

use std::sync::Arc;

use admission::{Change, Edit};
use api_types::v2::{self, ApplyRequest, Role, UndoRequest, VariablesRequest};
use api_types::warning::Finding;
use axum::Extension;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use deployment_plan::{Effect, Origin, Request};
use members::{Caller, Denied};
use model::credentials::used_credentials;
use model::deployment::{DataTask, Refused};
use model::limits::DIRECTORY_REQUEST;
use model::requirements::{ADDRESS, DOMAIN, SECTION};
use model::{Cluster, DesiredState};
use records::CredentialValue;
use unit_directory::{Environment, KnownCredentials, Plan, Refusal, UnitDirectory};
use unitfile::UnitFile;

use super::variables;
use crate::author::Author;
use crate::error::ApiError;
use crate::judge::Judge;
use crate::reach::Reach;
use crate::request::JsonBody;
use crate::response::{Json, NoContent};
use crate::rules::{ChangedUnit, UnitChange, check_addresses};
use crate::v2::credentials::failed;
use crate::v2::units::parse_set;
use crate::{Api, clock, worker};

/// How often a request is planned while other clients record deployments of the same set.
const MAX_ATTEMPTS: usize = 5;

/// What a deployment is to consist of.
enum Source {
    Directory(Arc<ApplyRequest>),
    Earlier(UndoRequest),
    Variables(VariablesRequest),
}

/// A request for the next deployment of a set.
struct Submission {
    set: Arc<str>,
    source: Source,
    caller: Caller,
    /// Applies the admission rules, which warn about a request or refuse it.
    judge: Judge,
}

/// A plan with the records that it was made for.
struct Planned {
    plan: Plan,
    described: v2::Plan,
    cluster: Arc<Cluster>,
    /// The values of its credentials that may not be stored yet.
    values: Vec<CredentialValue>,
}

/// `POST /fleet/v2/sets/NAME/plan`
pub(crate) async fn plan(
    State(api): State<Arc<Api>>,
    judge: Judge,
    Path(set): Path<String>,
    Extension(caller): Extension<Caller>,
    body: JsonBody<ApplyRequest>,
) -> Result<Json<v2::Plan>, ApiError> {
    let is_dry_run = true;
    let submission = Submission::new(
        &set,
        read_directory(body).await?,
        caller,
        judge.for_dry_run(is_dry_run),
    )?;
    submission.answer(&api, is_dry_run).await
}

/// `POST /fleet/v2/sets/NAME/deployments`
pub(crate) async fn post(
    State(api): State<Arc<Api>>,
    judge: Judge,
    Path(set): Path<String>,
    Extension(caller): Extension<Caller>,
    body: JsonBody<ApplyRequest>,
) -> Result<Json<v2::Plan>, ApiError> {
    let submission = Submission::new(&set, read_directory(body).await?, caller, judge)?;
    let recorded = submission.record(&api).await;
    if let Err(error) = &recorded
        && [StatusCode::CONFLICT, StatusCode::FORBIDDEN].contains(&error.status)
    {
        note_refusal(&api, &submission.set, &submission.caller).await?;
    }
    Ok(Json::of(&recorded?))
}

/// `POST /fleet/v2/sets/NAME/undo`
pub(crate) async fn undo(
    State(api): State<Arc<Api>>,
    judge: Judge,
    Path(set): Path<String>,
    Extension(caller): Extension<Caller>,
    body: JsonBody<UndoRequest>,
) -> Result<Json<v2::Plan>, ApiError> {
    let request = body.read().await?;
    let dry_run = request.dry_run;
    let submission = Submission::new(
        &set,
        Source::Earlier(request),
        caller,
        judge.for_dry_run(dry_run),
    )?;
    submission.answer(&api, dry_run).await
}

/// `POST /fleet/v2/sets/NAME/variables`
pub(crate) async fn change_variables(
    State(api): State<Arc<Api>>,
    judge: Judge,
    Path(set): Path<String>,
    Extension(caller): Extension<Caller>,
    body: JsonBody<VariablesRequest>,
) -> Result<Json<v2::Plan>, ApiError> {
    if matches!(caller, Caller::Unencrypted) {
        return Err(ApiError::denied(&Denied::Unencrypted));
    }
    let request = body.read().await?;
    if request.values.is_empty() && request.remove.is_empty() {
        return Err(ApiError::bad_request("the request names no variable"));
    }
    let (dry_run, source) = (request.dry_run, Source::Variables(request));
    let submission = Submission::new(&set, source, caller, judge.for_dry_run(dry_run))?;
    submission.answer(&api, dry_run).await
}

/// `POST /fleet/v2/sets/NAME/refusal`
pub(crate) async fn refuse(
    State(api): State<Arc<Api>>,
    Path(set): Path<String>,
    Extension(caller): Extension<Caller>,
) -> Result<NoContent, ApiError> {
    note_refusal(&api, &set, &caller).await?;
    Ok(NoContent)
}

/// Records that a directory was refused, so that an undo after the failed `apply` does not take
/// back the deployment before it.
async fn note_refusal(api: &Api, set: &str, caller: &Caller) -> Result<(), ApiError> {
    let refused = Refused {
        time: clock::unix_time().as_secs(),
        author: Author::of(Some(caller)).0,
    };
    let recorded = api.registry.record_refusal(set, refused).await;
    recorded.map_err(|error| ApiError::registry("recording a refusal", &error))
}

async fn read_directory(body: JsonBody<ApplyRequest>) -> Result<Source, ApiError> {
    let request = body
        .read_with(DIRECTORY_REQUEST.max, crate::request::decode_directory)
        .await?;
    Ok(Source::Directory(Arc::new(request)))
}

impl Submission {
    fn new(set: &str, source: Source, caller: Caller, judge: Judge) -> Result<Self, ApiError> {
        let namespace = match &source {
            Source::Directory(request) => request.namespace.as_ref(),
            Source::Earlier(_) | Source::Variables(_) => None,
        };
        let set = namespace.map_or_else(|| set.to_owned(), |namespace| namespace.qualify(set));
        let reach = Reach::of(&caller);
        reach.check(&set)?;
        if let Source::Directory(request) = &source {
            reach.require(
                namespace.is_some() || request.files.is_empty(),
                "select it with --namespace",
            )?;
            reach.require(
                !request.allow_shared,
                "--allow-shared needs a user for the whole cluster",
            )?;
        }
        let set = parse_set(&set)?.ok_or_else(|| ApiError::bad_request("the set has no name"))?;
        Ok(Submission {
            set,
            source,
            caller,
            judge,
        })
    }

    /// Returns the plan of the request. Records its deployment, unless this is a dry run.
    async fn answer(&self, api: &Api, is_dry_run: bool) -> Result<Json<v2::Plan>, ApiError> {
        let described = if is_dry_run {
            let cluster = api.current_records().await?;
            self.plan(api, cluster).await?.described
        } else {
            self.record(api).await?
        };
        Ok(Json::of(&described))
    }

    /// Plans the request and records its deployment.
    async fn record(&self, api: &Api) -> Result<v2::Plan, ApiError> {
        for _ in 0..MAX_ATTEMPTS {
            let cluster = api.current_records().await?;
            let planned = self.plan(api, cluster).await?;
            let plan = &planned.plan.deployment;
            check_files(api, &planned).await?;
            let recorded = api
                .registry
                .record_deployment(plan, &planned.cluster, &planned.values)
                .await
                .map_err(|error| ApiError::registry("recording a deployment", &error))?;
            if recorded.is_some() {
                if plan.effect == Effect::Record {
                    // the error is logged, and the next deployment tries again
                    let _ = api.delete_unkept_credentials().await;
                }
                return Ok(planned.described);
            }
        }
        Err(ApiError::conflict(
            "other clients keep deploying the set: try again",
        ))
    }

    /// Plans the deployment, and checks the caller's namespaces, the addresses and the admission
    /// rules. Writes nothing.
    async fn plan(&self, api: &Api, cluster: Arc<Cluster>) -> Result<Planned, ApiError> {
        let credentials = KnownCredentials::new(api.latest_credentials().await?);
        let origin = Origin {
            id: uuid::Uuid::new_v4().simple().to_string().into(),
            author: Author::of(Some(&self.caller)).0,
            time: clock::unix_time(),
            ..Origin::default()
        };
        let records = Arc::clone(&cluster);
        let (plan, values) = match &self.source {
            Source::Directory(request) => {
                self.plan_directory(api, request, origin, records, credentials)
                    .await?
            }
            Source::Earlier(undo) => {
                let plan = self.plan_undo(api, undo, origin, records, credentials);
                (plan.await?, Vec::new())
            }
            Source::Variables(request) => {
                let target = (&*self.set, &Reach::of(&self.caller));
                variables::plan(api, target, request, origin, records, credentials).await?
            }
        };
        self.check_namespaces(&plan)?;
        check_addresses_and_domains(api, &self.set, &plan, &cluster)?;
        let warnings = self
            .judge
            .verdict(self.change_to_judge(&plan), plan.findings.clone())
            .await?;
        worker::compute(move || Planned {
            described: v2::Plan {
                warnings,
                ..plan.describe(&cluster)
            },
            plan,
            cluster,
            values,
        })
        .await
    }

    /// Plans the deployment of a directory. Also returns the values of credentials to store with
    /// it.
    async fn plan_directory(
        &self,
        api: &Api,
        request: &Arc<ApplyRequest>,
        origin: Origin,
        cluster: Arc<Cluster>,
        mut credentials: KnownCredentials,
    ) -> Result<(Plan, Vec<CredentialValue>), ApiError> {
        let (set, request) = (Arc::clone(&self.set), Arc::clone(request));
        let read = {
            let (set, request, cluster) = (set.clone(), request.clone(), cluster.clone());
            move || {
                UnitDirectory::from_request(&request.files)?.in_namespace(&request, &set, &cluster)
            }
        };
        let mut directory = worker::compute(read).await??;
        let mut environment = Environment::new(&cluster, &set, &credentials);
        self.read_values(api, &mut environment).await?;
        let mut warnings = environment.keep_overrides(&mut directory, &request, &cluster)?;
        self.read_values(api, &mut environment).await?;
        let values = self
            .compare_credentials(api, &directory, &mut credentials)
            .await?;
        let plan = worker::compute(move || {
            let directory = &mut directory;
            let copy = (&*origin.author, request.directory.as_str());
            warnings.extend(environment.stale_values(directory, copy, &cluster));
            let mut plan = Plan::apply(&set, directory, &request, origin, &cluster, &credentials)?;
            // a viewer's values are not compared, so they may have the versions of other values
            if credentials.versions.is_some() {
                environment.add_values_of(directory);
            }
            warnings.extend(environment.lost_variables(&plan.deployment));
            plan.findings
                .extend(warnings.into_iter().map(Finding::from));
            Ok::<_, Refusal>(plan)
        });
        Ok((plan.await??, values))
    }

    /// Plans the return to an earlier deployment.
    async fn plan_undo(
        &self,
        api: &Api,
        undo: &UndoRequest,
        origin: Origin,
        cluster: Arc<Cluster>,
        credentials: KnownCredentials,
    ) -> Result<Plan, ApiError> {
        let (message, keep_credentials) = (undo.message.clone(), undo.keep_credentials);
        let origin = Origin { message, ..origin };
        let kept = if keep_credentials {
            credentials.present()
        } else {
            Vec::new()
        };
        let mut request = Request::undo(&cluster, &self.set, undo.to, &kept, origin)?;
        if undo.with_data {
            request = request.with_data(&cluster)?;
        }
        check_values_exist(api, &request).await?;
        let mut environment = Environment::new(&cluster, &self.set, &credentials);
        environment.want_values_of(&request);
        self.read_values(api, &mut environment).await?;
        let plan = move || {
            environment.return_adopted(&mut request);
            let mut plan = Plan::undo(request, keep_credentials, &cluster, &credentials)?;
            let lost = environment.lost_variables(&plan.deployment);
            plan.findings.extend(lost.into_iter().map(Finding::from));
            Ok::<_, Refusal>(plan)
        };
        Ok(worker::compute(plan).await??)
    }

    /// Refuses a plan with a unit or credential outside of the caller's namespaces. Checking the
    /// name of the set is not enough: another user may have added such members to it.
    fn check_namespaces(&self, plan: &Plan) -> Result<(), ApiError> {
        let content = &plan.deployment.content;
        let units = content.units.iter().map(|unit| unit.name.as_str());
        let credentials = content.credentials.iter().map(|it| it.name.as_str());
        Reach::of(&self.caller).check_all(units.chain(credentials))?;
        Ok(())
    }

    fn change_to_judge(&self, plan: &Plan) -> Change {
        let plan = &plan.deployment;
        let allow_shared = match &self.source {
            Source::Directory(request) => request.allow_shared,
            Source::Earlier(_) => false,
            // the units share nothing that was not admitted before
            Source::Variables(_) => true,
        };
        let mut change = Change::of_deployment(
            &plan.content,
            |hash| plan.files.get(hash).cloned(),
            allow_shared,
        );
        for step in &plan.deployment.steps {
            if let DataTask::Restore(backup) = &step.task {
                change.edits.push(Edit::ReplaceData(backup.unit.clone()));
            }
        }
        change
    }

    /// Compares the directory's credentials with the stored values. Notes their versions in
    /// `known`, and returns the values to store. Does nothing for a viewer, who could otherwise
    /// test guesses of a secret.
    async fn compare_credentials(
        &self,
        api: &Api,
        directory: &UnitDirectory,
        known: &mut KnownCredentials,
    ) -> Result<Vec<CredentialValue>, ApiError> {
        if directory.credentials.is_empty() {
            return Ok(Vec::new());
        }
        if matches!(self.caller, Caller::Unencrypted) {
            return Err(ApiError::denied(&Denied::Unencrypted));
        }
        if !self.may_compare_values() {
            return Ok(Vec::new());
        }
        let values: Vec<(String, Vec<u8>)> = directory.credentials.clone().into_iter().collect();
        let (versions, values) = api.credentials()?.prepare(&values).await.map_err(failed)?;
        known.versions = Some(versions);
        Ok(values)
    }

    /// Gives `environment` the values that it wants. Does nothing for a viewer, whose plan must not
    /// depend on a value.
    async fn read_values(&self, api: &Api, environment: &mut Environment) -> Result<(), ApiError> {
        if self.may_compare_values() {
            variables::read_values(api, &Reach::of(&self.caller), environment).await?;
        }
        Ok(())
    }

    fn may_compare_values(&self) -> bool {
        match self.caller {
            Caller::Local | Caller::Machine(_) => true,
            Caller::User { role, .. } => role >= Role::Operator,
            Caller::Anonymous | Caller::Unencrypted => false,
        }
    }
}

/// Refuses new versions whose files are not on enough machines.
async fn check_files(api: &Api, planned: &Planned) -> Result<(), ApiError> {
    let plan = &planned.plan.deployment;
    let restores = plan.deployment.restores_data();
    let changed = plan
        .content
        .units
        .iter()
        .filter(|unit| unit.has_new_version() || (restores && unit.exists_afterwards()));
    let files = Vec::from_iter(changed.filter_map(|unit| plan.files.get(&unit.hash)));
    let checked = api.require_files(files.iter().map(|file| &***file)).await;
    files
        .iter()
        .find_map(|file| checked.refusal(file))
        .map_or(Ok(()), Err)
}

/// Refuses the return to a deployment if one of its credentials was deleted with all values.
async fn check_values_exist(api: &Api, request: &Request) -> Result<(), ApiError> {
    let used = request.units.values();
    let used = used.flat_map(|unit| used_credentials(&unit.file));
    let used = used.filter_map(|credential| Some((credential.name, credential.version?)));
    let own = request.credentials.iter();
    let own = own.map(|credential| (credential.name.clone(), credential.version.clone()));
    let needed: Vec<(String, String)> = used.chain(own).collect();
    if needed.is_empty() {
        return Ok(());
    }
    let stored = api.credentials()?.stored_versions().await.map_err(failed)?;
    let is_lost = |(name, version): &&(String, String)| {
        stored
            .get(name)
            .is_none_or(|versions| !versions.contains(version))
    };
    match needed.iter().find(is_lost) {
        Some((name, _)) => Err(ApiError::conflict(format!(
            "credential {name} was deleted since that deployment; apply its directory again"
        ))),
        None => Ok(()),
    }
}

/// Refuses addresses and domains that belong to a machine, or to a unit that stays.
fn check_addresses_and_domains(
    api: &Api,
    set: &str,
    plan: &Plan,
    cluster: &Cluster,
) -> Result<(), Refusal> {
    let plan = &plan.deployment;
    let mut files = plan.files.values();
    let needs_check = |file: &UnitFile| {
        let has = |option| file.values(SECTION, option).next().is_some();
        has(ADDRESS) || has(DOMAIN)
    };
    if !files.any(|file| needs_check(file)) {
        return Ok(());
    }
    let changed = plan.content.units.iter().filter_map(|unit| {
        let change = if unit.action.is_removal() {
            UnitChange::SetState(unit.hash, DesiredState::Inactive)
        } else if unit.has_new_version() {
            let file = (**plan.files.get(&unit.hash)?).clone();
            UnitChange::PutFile(unit.hash, file, unit.desired())
        } else if unit.action.is_change() {
            UnitChange::SetState(unit.hash, unit.desired())
        } else {
            return None;
        };
        Some((
            &unit.name,
            ChangedUnit::new(&unit.name, Some(set), &change, cluster),
        ))
    });
    let (names, changes): (Vec<_>, Vec<_>) = changed.unzip();
    let results = check_addresses(&changes, cluster, &api.machine_addresses(cluster));
    let refused = names.into_iter().zip(results).filter_map(|(name, result)| {
        let error = ApiError::from(result.err()?);
        Some(format!("{name}: {}", error.message))
    });
    let reasons: Vec<String> = refused.collect();
    if reasons.is_empty() {
        Ok(())
    } else {
        Err(Refusal(reasons))
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        ApiError::conflict(refusal)
    }
}
