//! Runs the crate `alarms`, which finds the cluster's problems as a client of this API.

use std::io;
use std::sync::Arc;

use crate::{Api, router, web_page};

impl Api {
    /// Sends alarms whenever that is this machine's task.
    ///
    /// # Errors
    /// The vault cannot be read.
    #[boxed::future]
    pub async fn send_alarms(self) -> io::Result<()> {
        let (Some(cluster), is_leader) = (self.cluster.clone(), self.is_leader.clone()) else {
            return Ok(());
        };
        let client = web_page::own_client(router::routes(Arc::new(self)))
            .ok_or(io::ErrorKind::InvalidInput)?;
        alarms::run(cluster, client, move || is_leader()).await
    }
}
