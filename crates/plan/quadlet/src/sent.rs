//! Images that travel with their units (`ImageFrom=`).
//!
//! Such an image is a manifest of files: its configuration and its layers. The cluster stores equal files
//! once, so only new layers travel. `ImageFiles=` names the manifest, and `ImageVersion=` is the name that
//! the machines give the image.

use model::content::Digest;
use model::files::image_files;
use model::requirements::{IMAGE_FILES, IMAGE_FROM, SECTION};
use unitfile::{UnitFile, UnitOption};

use crate::{Quadlet, with_pinned_image};

/// The one directory of the manifest. Its first file is the configuration; the layers follow in their order.
pub const IMAGE_DIRECTORY: &str = "image";

/// Has a machine's storages of podman for builds, one for each namespace. It is on the disk that the
/// administrator has chosen for images.
pub const BUILDS_DIRECTORY: &str = "/var/lib/containers/fleet-builds";

const REPOSITORY: &str = "localhost/fleet-image:";

/// An image that the cluster has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SentImage {
    /// Its ID on the computer that has sent it.
    pub id: Digest,
    /// The manifest.
    pub files: Digest,
}

impl SentImage {
    /// Its name on the machines.
    pub fn reference(self) -> String {
        format!("{REPOSITORY}{}", self.id)
    }

    /// The ID in such a name.
    pub fn id_in(reference: &str) -> Option<Digest> {
        reference.strip_prefix(REPOSITORY)?.parse().ok()
    }

    /// The stored text of a Quadlet with this image.
    pub fn pin(self, file: &UnitFile) -> UnitFile {
        let mut options = with_pinned_image(&file.without(SECTION, IMAGE_FILES), &self.reference())
            .options()
            .to_vec();
        let place = options
            .iter()
            .position(|it| it.value == self.reference())
            .unwrap_or(options.len());
        options.insert(
            place,
            UnitOption {
                section: SECTION.to_owned(),
                name: IMAGE_FILES.to_owned(),
                value: self.files.to_string(),
            },
        );
        UnitFile::from_options(options).unwrap_or_else(|_| file.clone())
    }
}

impl Quadlet {
    /// The program on the operator's computer that has the image, and the image's name there.
    pub fn image_source(&self) -> Option<(&str, &str)> {
        let engine = self.file.values(SECTION, IMAGE_FROM).last();
        engine
            .filter(|it| ["podman", "docker"].contains(it))
            .zip(self.value("Image"))
    }

    /// The image of this version, if it travels with the unit.
    pub fn sent_image(&self) -> Option<SentImage> {
        Some(SentImage {
            id: SentImage::id_in(self.pinned_image()?)?,
            files: image_files(&self.file)?,
        })
    }
}
