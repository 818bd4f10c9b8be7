//! Warns of the data that podman deletes with a container.

use api_types::v2::ImageRequest;
use api_types::warning::WarningKind;
use client::Client;
use quadlet::{Quadlet, QuadletKind};
use terminal::warnings;
use unitfile::UnitName;

/// Names each `VOLUME` of a container's image that has no mount. An image that no machine has is skipped.
pub(super) async fn warn(client: &Client, unit: &UnitName, quadlet: &Quadlet) {
    if quadlet.kind() != QuadletKind::Container || quadlet.is_job() {
        return;
    }
    let request = ImageRequest {
        unit: unit.to_string(),
        text: quadlet.file.to_string(),
        login: None,
        machine_id: String::new(),
    };
    let declared = client.image_volumes(&request).await.unwrap_or_default();
    for path in declared.iter().filter(|path| !quadlet.provides(path)) {
        warnings::warn(&WarningKind::TemporaryData.says(format!(
            "{}: its image keeps data in {path}, which each restart deletes; add a Volume= for it, or Tmpfs=",
            quadlet.name
        )));
    }
}
