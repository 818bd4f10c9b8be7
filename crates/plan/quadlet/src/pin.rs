//! Writes `ImageVersion=`, for images from a registry and for those that are sent.

use model::requirements::{IMAGE_VERSION, QUADLET, SECTION};
use unitfile::{UnitFile, UnitOption};

/// The stored text of a Quadlet with the digest of its image. The option has a fixed place, so that the
/// hash does not depend on when it was added.
pub fn with_pinned_image(file: &UnitFile, reference: &str) -> UnitFile {
    let mut options = file.without(SECTION, IMAGE_VERSION).options().to_vec();
    let mark = options
        .iter()
        .rposition(|it| it.section == SECTION && it.name == QUADLET);
    let pin = UnitOption {
        section: SECTION.to_owned(),
        name: IMAGE_VERSION.to_owned(),
        value: reference.to_owned(),
    };
    options.insert(mark.map_or(options.len(), |index| index + 1), pin);
    // a file that cannot be printed is refused when it is submitted
    UnitFile::from_options(options).unwrap_or_else(|_| file.clone())
}
