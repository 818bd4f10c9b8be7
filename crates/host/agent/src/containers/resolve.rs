//! Finds the digest behind a tag for a client, which asks again until the pull has ended.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api_types::v2::PullState;
use parking_lot::Mutex;
use quadlet::{Image, REGISTRY_LOGIN};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use unitfile::UnitFile;

use super::Containers;

/// How long a request waits for the end of a pull.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// How long the outcome of a pull is kept for its client. The time is short, so that a later client
/// does not get an outdated digest.
const OUTCOME_TIME: Duration = Duration::from_secs(5);

/// The pulls whose outcome no client has got yet.
#[derive(Debug, Default)]
pub(super) struct Resolutions(Mutex<BTreeMap<Image, watch::Receiver<PullState>>>);

impl Resolutions {
    /// Forgets the pull that reports to `state`. A newer pull of the same image stays.
    fn end(&self, image: &Image, state: &watch::Receiver<PullState>) {
        self.0
            .lock()
            .retain(|known, other| known != image || !other.same_channel(state));
    }
}

impl Containers {
    /// Starts or follows the pull of an image by its tag. The outcome is `known` if the tag still has
    /// that image.
    pub async fn resolve(
        self: &Arc<Self>,
        image: Image,
        known: Option<String>,
        login: Option<Vec<u8>>,
    ) -> PullState {
        let start = || {
            let (sender, state) =
                watch::channel(PullState::Progress(format!("pulling {}", image.reference)));
            os::task::spawn(Arc::clone(self).pull_tag(image.clone(), known, login, sender));
            state
        };
        let mut state = self
            .resolutions
            .0
            .lock()
            .entry(image.clone())
            .or_insert_with(start)
            .clone();
        let has_ended = |state: &PullState| !matches!(state, PullState::Progress(_));
        drop(timeout(ANSWER_TIME, state.wait_for(has_ended)).await);
        let answer = state.borrow().clone();
        if has_ended(&answer) {
            self.resolutions.end(&image, &state);
        }
        answer
    }

    async fn pull_tag(
        self: Arc<Self>,
        image: Image,
        known: Option<String>,
        login: Option<Vec<u8>>,
        state: watch::Sender<PullState>,
    ) {
        let progress = |line| drop(state.send_replace(PullState::Progress(line)));
        let pull = async {
            let mut credentials = self.pull_credentials(&image, &UnitFile::default()).await?;
            credentials.extend(login.map(|login| (REGISTRY_LOGIN.to_owned(), login)));
            self.podman
                .pull(&image, credentials, &progress)?
                .resolve(known.as_deref())
                .await
        };
        let outcome = match Box::pin(pull).await {
            Ok(reference) => PullState::Image(reference),
            Err(error) => PullState::Error(error.to_string()),
        };
        state.send_replace(outcome);
        sleep(OUTCOME_TIME).await;
        self.resolutions.end(&image, &state.subscribe());
    }
}
