//! The podman of this machine: it turns Quadlets into services, and pulls their images.
//!
//! A *Quadlet* is a unit file for podman, from which podman's *generator* makes a service.
//! [`Version`] is one version of a unit's file, whereas the field `version` is that of podman.

mod resolve;
mod upkeep;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use agent_plan::{Failure, FailureKind, Version};
use model::Requirements;
use model::credentials::{UsedCredential, credential_name, used_credentials};
use model::quadlet::PodmanVersion;
use quadlet::{GeneratorInput, Image, Installed, Quadlet, REGISTRY_LOGIN, with_files_apart};
use tokio::sync::watch;
use unitfile::{UnitFile, UnitName};

use crate::credential_source::CredentialSource;
use resolve::Resolutions;

use crate::unit_files::{Directories, Places};
use crate::{ContentSource, Podman};

/// How long the start of a unit waits for the login of the image registry. The image is usually
/// there already.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The podman of this machine, which need not be installed.
#[derive(Debug)]
pub struct Containers {
    podman: Podman,
    /// The whole version; none without podman.
    version: watch::Sender<Option<String>>,
    credentials: Option<Arc<dyn CredentialSource>>,
    /// Whether the machine serves the cluster's names.
    has_resolver: bool,
    places: Places,
    resolutions: Resolutions,
    /// Held while an image is loaded, so that the instances of a template load their image only
    /// once.
    loading: tokio::sync::Mutex<()>,
}

impl Containers {
    pub(crate) async fn new(
        directories: &Directories,
        credentials: Option<Arc<dyn CredentialSource>>,
    ) -> Self {
        directories.podman.remove_downloads();
        let containers = Containers {
            podman: directories.podman.clone(),
            version: watch::Sender::default(),
            credentials,
            has_resolver: directories.names.is_some(),
            places: Places::new(directories),
            resolutions: Resolutions::default(),
            loading: Default::default(),
        };
        containers.read_version().await;
        containers
    }

    /// Returns the paths that an image declares as volumes; none if the machine lacks the image.
    #[boxed::future]
    pub async fn image_volumes(&self, reference: &str) -> Vec<String> {
        self.podman.image_volumes(reference).await
    }

    /// Returns the whole version of podman, as it changes.
    pub fn version(&self) -> watch::Receiver<Option<String>> {
        self.version.subscribe()
    }

    /// Updates `version`. Returns false if podman is installed and does not tell its version.
    async fn read_version(&self) -> bool {
        let version = match self.podman.installation() {
            Some(_) => match self.podman.version().await {
                Ok(version) => Some(version),
                Err(error) => {
                    tracing::debug!(%error, "cannot read the version of podman");
                    return false;
                }
            },
            None => None,
        };
        self.version
            .send_if_modified(|known| std::mem::replace(known, version.clone()) != version);
        true
    }

    /// Returns for each Quadlet why the generator rejects it, if it does.
    ///
    /// # Errors
    /// The generator cannot be run.
    #[boxed::future]
    pub async fn check(&self, units: &[(UnitName, Quadlet)]) -> io::Result<Vec<Option<String>>> {
        let inputs = Vec::from_iter(
            units
                .iter()
                .map(|(name, quadlet)| self.input(name, quadlet)),
        );
        let services = self.podman.generate(&inputs).await?.into_iter();
        Ok(services
            .map(|service| service.err().map(|error| self.rejection(&error)))
            .collect())
    }

    fn input(&self, unit: &UnitName, quadlet: &Quadlet) -> GeneratorInput {
        GeneratorInput::new(unit, quadlet, self.has_resolver)
    }

    fn rejection(&self, message: &str) -> String {
        let version = self.version.borrow().clone().unwrap_or_default();
        format!("podman {version} rejects the Quadlet: {message}")
    }

    /// Returns the unit file of a Quadlet as the machine writes it; none for other units.
    pub(crate) async fn generate(&self, version: &Version) -> Result<Option<String>, Failure> {
        let Some(quadlet) = Quadlet::of(&version.file) else {
            return Ok(None);
        };
        let required = version.spec.requirements.podman;
        let installed = self.version.borrow().clone();
        let Some(podman) = installed.filter(|version| PodmanVersion::parse(version) >= required)
        else {
            let required = required.unwrap_or(PodmanVersion::EARLIEST);
            return Err(not_fetched(format!(
                "this machine lacks podman {required} or later"
            )));
        };
        let service = self.service(&version.spec.names.record, &quadlet).await?;
        let source = version.file.to_string();
        Ok(Some(Installed { source, podman }.to_text(&service)))
    }

    /// Returns the service that podman's generator makes of a Quadlet.
    pub(crate) async fn service(
        &self,
        unit: &UnitName,
        quadlet: &Quadlet,
    ) -> Result<String, Failure> {
        let generated = self.podman.generate(&[self.input(unit, quadlet)]).await;
        let generated = generated
            .map_err(|error| not_fetched(format!("cannot run podman's generator: {error}")))?;
        let service = generated
            .into_iter()
            .next()
            .unwrap_or_else(|| Err(String::new()));
        let service = service.map_err(|message| not_fetched(self.rejection(&message)))?;
        let requirements = Requirements::from_unit_file(unit, &quadlet.file);
        // if the unit's data occupies `/opt/fleet/%N`, its shipped files are in
        // `/opt/fleet/.files/%N`
        if self.places.has_link_apart(unit, &requirements) {
            return Ok(with_files_apart(unit, &service));
        }
        Ok(service)
    }

    /// Makes sure that the machine can run a version, while the previous one still runs.
    pub(crate) async fn fetch(
        &self,
        version: &Version,
        contents: Option<Arc<dyn ContentSource>>,
        progress: &(dyn Fn(String) + Send + Sync),
    ) -> Result<(), Failure> {
        // only test that podman accepts the Quadlet
        self.generate(version).await?;
        let unit = &version.spec.names.record;
        if unit.is_template() {
            return Ok(());
        }
        let Some(quadlet) = Quadlet::of(&version.file) else {
            return Ok(());
        };
        // with `ImageFrom=`, fleetctl has sent the image to the cluster
        if let Some((_, name)) = quadlet.image_source() {
            progress(format!("loading {name}"));
            return self
                .load(&quadlet, contents)
                .await
                .map_err(|error| not_fetched(format!("cannot load {name}: {error}")));
        }
        let Some(image) = quadlet.image(unit).or_else(|| quadlet.local_image(unit)) else {
            return Ok(());
        };
        if self.podman.has_image(&image.reference).await {
            return Ok(());
        }
        let pull = async {
            let credentials = self.pull_credentials(&image, &version.file).await?;
            self.podman
                .pull(&image, credentials, progress)?
                .fetch()
                .await
        };
        let name = image.reference.split('@').next().unwrap_or_default();
        pull.await.map_err(|error| {
            if name.starts_with("localhost/") {
                return not_fetched(format!(
                    "this machine has no image {name}; build or load it here, or correct Image="
                ));
            }
            // a registry may delete an image when its tag has moved on
            let is_deleted = error.to_string().contains("manifest unknown");
            let remedy = if is_deleted {
                "; \"fleetctl apply --pull\" takes the tag's present image"
            } else {
                ""
            };
            not_fetched(format!("cannot pull {name}: {error}{remedy}"))
        })
    }

    /// Loads the image that fleetctl has sent with a Quadlet, unless podman has it already.
    async fn load(
        &self,
        quadlet: &Quadlet,
        contents: Option<Arc<dyn ContentSource>>,
    ) -> io::Result<()> {
        let (image, contents) = quadlet
            .sent_image()
            .zip(contents)
            .ok_or_else(|| io::Error::other("it was not sent; apply the unit with fleetctl"))?;
        let (reference, podman) = (image.reference(), &self.podman);
        let _turn = match self.loading.try_lock() {
            Ok(turn) => turn,
            // a unit that has its image does not wait for the image of another unit
            Err(_) if podman.has_image(&reference).await => return Ok(()),
            Err(_) => self.loading.lock().await,
        };
        if podman.has_image(&reference).await {
            Ok(())
        } else {
            podman.load(image, contents).await
        }
    }

    /// Returns the registry login for a Quadlet whose own commands may pull an image. Gives up
    /// after [`LOGIN_TIMEOUT`], so that the unit starts even if the store is down.
    pub(crate) async fn login(&self, file: &UnitFile) -> Option<Vec<u8>> {
        if !Quadlet::of(file)?.may_pull() {
            return None;
        }
        let login = tokio::time::timeout(LOGIN_TIMEOUT, self.credential(file, REGISTRY_LOGIN));
        login.await.ok()?.ok()?
    }

    /// The login and the environment files of a pull, as far as the cluster has them.
    async fn pull_credentials(
        &self,
        image: &Image,
        file: &UnitFile,
    ) -> io::Result<BTreeMap<String, Vec<u8>>> {
        let mut names = vec![REGISTRY_LOGIN];
        names.extend(
            image
                .environment_files
                .iter()
                .filter_map(|path| path.strip_prefix("%d/")),
        );
        names.retain(|name| model::credentials::is_credential_name(name));
        let mut values = BTreeMap::new();
        for name in names {
            if let Some(value) = self.credential(file, name).await? {
                values.insert(name.to_owned(), value);
            }
        }
        Ok(values)
    }

    /// The version of a credential that a unit file names, or else the cluster's latest.
    async fn credential(&self, file: &UnitFile, name: &str) -> io::Result<Option<Vec<u8>>> {
        let Some(source) = &self.credentials else {
            return Ok(None);
        };
        let latest = |name: &str| UsedCredential {
            name: name.to_owned(),
            version: None,
        };
        let name_in_namespace = credential_name(file, name);
        let mut used = used_credentials(file).into_iter();
        let own = used.find(|credential| credential.name == name_in_namespace);
        let value = source
            .read(&own.unwrap_or_else(|| latest(&name_in_namespace)))
            .await;
        let value = match value {
            // a namespace without a login of its own pulls as the rest of the cluster does
            Ok(None) if name == REGISTRY_LOGIN && name_in_namespace != name => {
                source.read(&latest(name)).await
            }
            value => value,
        };
        value.map_err(io::Error::other)
    }
}

fn not_fetched(problem: String) -> Failure {
    Failure::new(FailureKind::NotFetched, problem)
}
