//! Finds the digests of images. A tag keeps the digest that it has in the cluster, until `--pull`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use api_types::v2::{ImageRequest, PullState};
use api_types::warning::WarningKind;
use client::{Client, ClientError};
use model::requirements::{NAMESPACE, SECTION};
use quadlet::{Quadlet, with_pinned_image};
use terminal::format::short_id;
use terminal::{output, warnings};
use unit_directory::PresentUnit;
use unitfile::UnitName;

/// The status of the answer that no machine has podman.
const NO_PODMAN: u16 = 409;
/// How much of a digest is printed.
const SHORT_DIGEST_LENGTH: usize = "sha256:".len() + 12;

/// How often the progress is printed as a line of its own, for logs.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Which images are pulled to find their digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pulls {
    /// None: a new image gets no digest.
    None,
    /// Those that the units do not have in the cluster.
    New,
    /// All of them.
    All,
}

impl Pulls {
    /// Chooses by `--pull` and `--dry-run`. A dry run pulls only on request, so that it also works
    /// for a user with the role viewer.
    pub fn new(is_requested: bool, is_dry_run: bool) -> Pulls {
        match (is_requested, is_dry_run) {
            (true, _) => Pulls::All,
            (false, true) => Pulls::None,
            (false, false) => Pulls::New,
        }
    }
}

/// Has machines pull the images that `pulls` selects. Returns a map from each image with a tag to
/// its pin: the name of the same image with `@sha256:...`.
pub(super) async fn resolve(
    client: &Client,
    units: &[(UnitName, Quadlet)],
    present: &BTreeMap<UnitName, PresentUnit>,
    pulls: Pulls,
    login: Option<String>,
) -> anyhow::Result<BTreeMap<String, String>> {
    let known = units
        .iter()
        .filter_map(|(name, _)| pin_of(present.get(name)?));
    let mut pins = BTreeMap::from_iter(known);
    let pulling = units.iter().filter_map(|(unit, quadlet)| {
        Some((quadlet.tagged_image(unit)?.reference, (unit, quadlet)))
    });
    for (image, (unit, quadlet)) in BTreeMap::from_iter(pulling) {
        let known = pins.get(&image);
        if pulls == Pulls::None || (pulls == Pulls::New && known.is_some()) {
            continue;
        }
        let file = known.map_or(quadlet.file.clone(), |pin| {
            with_pinned_image(&quadlet.file, pin)
        });
        // name the namespace in the unit file, so that the pull uses that namespace's credentials
        let in_namespace = client
            .namespace()
            .get()
            .map(|name| format!("[{SECTION}]\n{NAMESPACE}={name}\n"));
        let request = ImageRequest {
            unit: client.namespace().qualify(unit.as_str()),
            text: file.to_string() + &in_namespace.unwrap_or_default(),
            login: login.clone(),
            machine_id: String::new(),
        };
        let pulled = pull(client, &image, request).await;
        output::set_status_line("");
        let Some(pin) = pulled? else {
            // no machine has podman, so the other images cannot be pulled either
            break;
        };
        let digest = pin
            .split_once('@')
            .and_then(|(_, digest)| digest.get(..SHORT_DIGEST_LENGTH))
            .unwrap_or(&pin);
        let state = if known == Some(&pin) {
            "is still"
        } else {
            "is"
        };
        output::eprint(&format!("Image {image} {state} {digest}"));
        pins.insert(image, pin);
    }
    Ok(pins)
}

/// The image of a unit in the cluster: with its tag, and with its digest.
pub(super) fn pin_of(unit: &PresentUnit) -> Option<(String, String)> {
    let quadlet = Quadlet::of(&unit.file)?;
    Some((quadlet.moving_image()?, quadlet.pinned_image()?.to_owned()))
}

/// Has a machine pull an image, prints the progress, and returns the name with the digest. `None`
/// if no machine has podman; the unit then waits for one, and has no digest.
async fn pull(
    client: &Client,
    image: &str,
    mut request: ImageRequest,
) -> anyhow::Result<Option<String>> {
    let mut next_line = Instant::now();
    loop {
        let status = match client.pull_image(&request).await {
            Err(ClientError::Api {
                code: NO_PODMAN,
                message,
            }) => {
                warnings::warn(
                    &WarningKind::UnpinnedImage.says(format!("{image} gets no digest: {message}")),
                );
                return Ok(None);
            }
            status => status.with_context(|| format!("cannot pull {image}"))?,
        };
        let machine = short_id(&status.machine_id);
        match status.state {
            PullState::Image(pin) => return Ok(Some(pin)),
            PullState::Error(error) => bail!("machine {machine} cannot pull {image}: {error}"),
            PullState::Progress(progress) => {
                let line = format!("Machine {machine} is {progress}");
                if Instant::now() >= next_line {
                    next_line = Instant::now() + LINE_INTERVAL;
                    output::eprint(&line);
                }
                output::set_status_line(&line);
            }
        }
        request.machine_id = status.machine_id;
    }
}
