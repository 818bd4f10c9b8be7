//! Watches the status of units: pushed by API v2, or polled with API v1.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use api_types::v2::{UnitStatus, WatchUnits};
use hyper::{Method, StatusCode};
use tokio::sync::mpsc::{self, Receiver, Sender};

use crate::json_lines::{Lines, decode_lines};
use crate::reconnect::reopen;
use crate::response::error_body;
use crate::v1_status::unit_statuses;
use crate::{Client, ClientError};

/// The status of some units: first the current one of each, then every change. A status may be
/// repeated.
pub struct UnitWatch {
    units: Vec<String>,
    statuses: Receiver<Result<UnitStatus, ClientError>>,
    is_polled: bool,
}

impl UnitWatch {
    /// Opens a watch on `units`.
    ///
    /// # Errors
    /// If the first request fails.
    pub async fn open(client: Client, units: Vec<String>) -> Result<Self, ClientError> {
        let source = Source::open(&client, &units).await?;
        let is_polled = matches!(source, Source::Polled(_));
        let (sender, statuses) = mpsc::channel(64);
        let reader = Reader {
            client,
            units: units.clone(),
            sender,
        };
        tokio::spawn(reader.run(source));
        Ok(UnitWatch {
            units,
            statuses,
            is_polled,
        })
    }

    /// Whether the status is polled with API v1: it arrives late and has no pending reasons.
    pub fn is_polled(&self) -> bool {
        self.is_polled
    }

    /// Waits for the first status of every unit. Returns them in the order of the units.
    ///
    /// # Errors
    /// If the connection is lost and cannot be restored.
    async fn initial(&mut self) -> Result<Vec<UnitStatus>, ClientError> {
        let distinct: HashSet<&String> = self.units.iter().collect();
        let expected = distinct.len();
        let mut latest = HashMap::new();
        while latest.len() < expected {
            let status = self.next().await?;
            latest.insert(status.name.clone(), status);
        }
        let in_order = self.units.iter().filter_map(|unit| latest.get(unit));
        Ok(in_order.cloned().collect())
    }

    /// Waits for the next status. Cancel-safe: dropping the future loses no status.
    ///
    /// # Errors
    /// If the connection is lost and cannot be restored.
    pub async fn next(&mut self) -> Result<UnitStatus, ClientError> {
        let received = self.statuses.recv().await;
        received.unwrap_or(Err(ClientError::WatchClosed))
    }
}

/// Where the reader gets statuses from.
enum Source {
    /// A stream of API v2.
    Stream(Lines),
    /// The result of one poll of API v1.
    Polled(Vec<UnitStatus>),
}

impl Source {
    async fn open(client: &Client, units: &[String]) -> Result<Source, ClientError> {
        match client.open_unit_stream(units).await? {
            Some(lines) => Ok(Source::Stream(lines)),
            None => Ok(Source::Polled(unit_statuses(client, units).await?)),
        }
    }
}

impl Client {
    /// Opens a watch. Returns it with the present status of each unit, in the order of `units`.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn watch_units(
        &self,
        units: Vec<String>,
    ) -> Result<(Vec<UnitStatus>, UnitWatch), ClientError> {
        let mut watch = UnitWatch::open(self.clone(), units).await?;
        Ok((watch.initial().await?, watch))
    }

    /// Opens a stream with the status of units. `None` if the server does not have API v2.
    async fn open_unit_stream(&self, units: &[String]) -> Result<Option<Lines>, ClientError> {
        if self.is_v1_only() {
            return Ok(None);
        }
        let request = WatchUnits {
            units: units.to_vec(),
        };
        let body = serde_json::to_vec(&request).ok();
        let response = self
            .http
            .open_stream(Method::POST, "/fleet/v2/watch", body, Duration::ZERO)
            .await?;
        match response.status() {
            StatusCode::OK => Ok(Some(Lines::new(response.into_body()))),
            StatusCode::NOT_FOUND => {
                self.set_v1_only();
                Ok(None)
            }
            status => Err(self.response_error(status, &error_body(response).await)),
        }
    }
}

/// The task that feeds a [`UnitWatch`]. It ends when the watch is dropped.
struct Reader {
    client: Client,
    units: Vec<String>,
    sender: Sender<Result<UnitStatus, ClientError>>,
}

impl Reader {
    async fn run(self, mut source: Source) {
        loop {
            match source {
                Source::Stream(lines) => self.forward_stream(lines).await,
                Source::Polled(statuses) => self.forward(statuses).await,
            }
            let reopened = tokio::select! {
                reopened = self.reopen() => reopened,
                () = self.sender.closed() => return,
            };
            source = match reopened {
                Ok(source) => source,
                Err(error) => return drop(self.sender.send(Err(error)).await),
            };
        }
    }

    /// Forwards a stream until it ends or breaks, or the watch is dropped.
    async fn forward_stream(&self, mut lines: Lines) {
        while !self.sender.is_closed()
            && let Ok(text) = lines.receive().await
        {
            self.forward(decode_lines(&text)).await;
        }
    }

    async fn forward(&self, statuses: Vec<UnitStatus>) {
        for status in statuses {
            if self.sender.send(Ok(status)).await.is_err() {
                return;
            }
        }
    }

    /// Opens the source again; with API v1 this is the next poll.
    async fn reopen(&self) -> Result<Source, ClientError> {
        reopen(&self.client, || Source::open(&self.client, &self.units)).await
    }
}
