//! A TLS connection that follows renewed certificate files.

use std::sync::Arc;

use parking_lot::Mutex;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt, service_fn};

use crate::{Channel, Error, Options};

/// The contents of the files of the CA, the certificate and the key.
type Files = [Option<Vec<u8>>; 3];

struct Connection {
    options: Options,
    endpoint: String,
    current: Mutex<(Files, tonic::transport::Channel)>,
}

/// Returns a channel that reads the files again whenever its connection fails.
pub(crate) fn reloading_channel(options: &Options, endpoint: &str) -> Result<Channel, Error> {
    let connection = Arc::new(Connection {
        current: Mutex::new((read_files(options), options.open(endpoint)?)),
        options: options.clone(),
        endpoint: endpoint.to_owned(),
    });
    let service = service_fn(move |request| {
        let connection = connection.clone();
        let response = connection.current.lock().1.clone().oneshot(request);
        async move {
            response
                .await
                .inspect_err(|_| connection.reload())
                .map_err(BoxError::from)
        }
    });
    Ok(Channel::Custom(BoxCloneSyncService::new(service)))
}

impl Connection {
    fn reload(&self) {
        let files = read_files(&self.options);
        let (known, channel) = &mut *self.current.lock();
        if *known == files {
            return;
        }
        *known = files;
        match self.options.open(&self.endpoint) {
            Ok(renewed) => {
                tracing::info!(
                    server = self.endpoint,
                    "using renewed certificates for etcd"
                );
                *channel = renewed;
            }
            // the certificate may be written already, and its key not yet
            Err(error) => tracing::warn!(
                error = error.describe(),
                "keeping the previous certificates for etcd"
            ),
        }
    }
}

fn read_files(options: &Options) -> Files {
    [&options.ca_file, &options.cert_file, &options.key_file]
        .map(|path| std::fs::read(path.as_ref()?).ok())
}
