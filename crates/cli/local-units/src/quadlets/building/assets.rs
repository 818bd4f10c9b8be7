//! Adds the assets of the previous release to an image, for the pages that were loaded before.
//!
//! The image also keeps a copy of its own assets in [`OWN`]. The next release takes those, so an asset
//! lasts for one further release.

use std::path::Path;

use anyhow::{Context as _, Result};
use os::command;
use os::program::Run;

use super::engine::LIMIT;
use super::{Engine, Request};

const OWN: &str = "/.fleet-assets";

/// The labels with the ID of the image as it was built, and with the directories in [`OWN`].
const BUILT: &str = "fleet.built";
const DIRECTORIES: &str = "fleet.assets";

/// The tag of the image as it was built.
pub(super) const BUILT_TAG: &str = "fleet-built";

/// The image that the unit has now.
pub(super) struct Previous {
    name: String,
    built: String,
    directories: Vec<String>,
}

pub(super) fn other_tag(image: &str, tag: &str) -> String {
    let repository = image.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    format!(
        "{}:{tag}",
        repository.map_or(image, |(repository, _)| repository)
    )
}

impl Engine<'_> {
    /// Gives the unit's present image a name, because Docker builds from no ID. Returns `None` if the
    /// engine lacks the image.
    pub(super) async fn name_previous(&self, request: &Request) -> Option<Previous> {
        let (id, _) = request.earlier.filter(|_| !request.assets.is_empty())?;
        let name = other_tag(&request.image, "fleet-previous");
        self.tag(&format!("sha256:{id}"), &name).await.ok()?;
        let labels =
            [BUILT, DIRECTORIES].map(|it| format!("{{{{index .Config.Labels \"{it}\"}}}}"));
        let printed = self.inspect(&name, &labels.join(" ")).await.ok()?;
        let mut words = printed.split_whitespace().map(str::to_owned);
        Some(Previous {
            name,
            built: words.next()?,
            directories: words.collect(),
        })
    }

    pub(super) async fn keep_assets(
        &self,
        request: &Request,
        previous: Option<Previous>,
    ) -> Result<()> {
        let (image, directories) = (&request.image, &request.assets);
        if directories.is_empty() {
            return Ok(());
        }
        let built = self.inspect(image, "{{.Id}}").await?;
        match &previous {
            Some(it) if it.built == built && it.directories == *directories => {
                return self.tag(&it.name, image).await;
            }
            None if request.earlier.is_some() => self.log.unwrap_or(terminal::output::eprint)(
                "The previous image was not built here with Assets=, so its assets are not kept",
            ),
            _ => {}
        }
        let new = other_tag(image, BUILT_TAG);
        self.tag(image, &new).await?;
        let mut lines = vec![format!("FROM {new}")];
        for directory in directories {
            if let Some(Previous { name, .. }) = previous
                .as_ref()
                .filter(|it| it.directories.contains(directory))
            {
                lines.push(format!("COPY --from={name} {OWN}{directory}/ {directory}/"));
                // a file that both releases have must be the new one
                lines.push(format!("COPY --from={new} {directory}/ {directory}/"));
            }
            lines.push(format!("COPY --from={new} {directory}/ {OWN}{directory}/"));
        }
        lines.push(format!(
            "LABEL {BUILT}={built} {DIRECTORIES}=\"{}\"\n",
            directories.join(" ")
        ));
        let context = tempfile::tempdir()?;
        std::fs::write(context.path().join("Dockerfile"), lines.join("\n"))?;
        let build = self.command(image, Path::new("Dockerfile"));
        self.run(build, context.path(), request)
            .await
            .context("cannot keep the assets; does the image have each directory of Assets=?")
    }

    async fn tag(&self, image: &str, name: &str) -> Result<()> {
        Ok(command!(self.program, "tag", image, name)
            .run(LIMIT)
            .await
            .map(drop)?)
    }

    async fn inspect(&self, image: &str, format: &str) -> Result<String> {
        let mut inspect = command!(self.program, "image", "inspect", "--format", format, image);
        Ok(inspect.run(LIMIT).await?.trim().to_owned())
    }
}
