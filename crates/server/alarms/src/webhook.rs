//! Sends messages in the format of a webhook. No error has its URL, or the body of its response.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use api_types::v2::{AlarmFormat, AlarmTarget};
use http::header::CONTENT_TYPE;
use http::{Request, Uri, request};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use crate::changes::Message;

/// Maximum size of the list of problems in a message. Slack allows 3,000 characters in a block, and
/// ntfy turns a message of more than 4,096 bytes into an attachment.
const MAX_BYTES: usize = 2_500;

/// The longest `Retry-After` that is followed: a wrong one must not end all alarms.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(6 * 60 * 60);

/// A response without success.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Refusal {
    text: String,
    pause: Duration,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Refusal {}

/// The URLs that have asked for a pause with `Retry-After`.
#[derive(Default)]
pub(crate) struct Throttle(BTreeMap<String, (Instant, Refusal)>);

impl Throttle {
    /// Makes a request to `url`. During a pause, returns the previous error instead.
    pub(crate) async fn run(
        &mut self,
        url: &str,
        request: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        self.0
            .retain(|_, (received, refusal)| received.elapsed() < refusal.pause);
        if let Some((_, refusal)) = self.0.get(url) {
            return Err(refusal.clone().into());
        }
        request.await.inspect_err(|error| {
            self.0.extend(
                error
                    .downcast_ref::<Refusal>()
                    .map(|refusal| (url.to_owned(), (Instant::now(), refusal.clone()))),
            );
        })
    }
}

/// Sends a test message and a heartbeat.
///
/// # Errors
/// A URL is invalid, or its server does not accept the request.
#[boxed::future]
pub async fn test(target: &AlarmTarget) -> Result<()> {
    post(
        target,
        &Message::default(),
        "this is a test; alarms arrive here",
    )
    .await?;
    beat(target).await
}

pub(crate) async fn send(target: &AlarmTarget, message: &Message) -> Result<()> {
    post(
        target,
        message,
        &format!(
            "{} new, {} resolved",
            message.begun.len(),
            message.ended.len()
        ),
    )
    .await
}

pub(crate) async fn send_gap(target: &AlarmTarget) -> Result<()> {
    post(
        target,
        &Message::default(),
        "problems began and ended while this webhook failed; see \"fleetctl events\"",
    )
    .await
}

pub(crate) async fn beat(target: &AlarmTarget) -> Result<()> {
    if target.heartbeat.is_empty() {
        Ok(())
    } else {
        exchange(&target.heartbeat, Request::builder(), String::new()).await
    }
}

pub(crate) fn host(url: &str) -> String {
    url.parse::<Uri>()
        .unwrap_or_default()
        .host()
        .unwrap_or_default()
        .to_owned()
}

async fn post(target: &AlarmTarget, message: &Message, title: &str) -> Result<()> {
    let (content_type, body) = body(target, message, title);
    exchange(
        &target.url,
        Request::builder()
            .method("POST")
            .header(CONTENT_TYPE, content_type),
        body,
    )
    .await
}

fn body(target: &AlarmTarget, message: &Message, title: &str) -> (&'static str, String) {
    let escape = |line: String| {
        let line = model::escape::cell(&line).into_owned();
        match target.format {
            // In a block of code, neither Slack nor Mattermost formats a text or notifies a channel.
            AlarmFormat::Slack => line
                .replace('&', "&amp;")
                .replace('<', "&lt;")
                .replace('>', "&gt;")
                .replace('`', "'"),
            _ => line,
        }
    };
    let title = escape(format!("{:.100}: {title}", target.name));
    let [begun, ended] = [&message.begun, &message.ended].map(|it| Vec::from_iter(it.values()));
    let lines = begun
        .iter()
        .map(|it| format!("Problem: {it}"))
        .chain(ended.iter().map(|it| format!("Resolved: {it}")));
    let (mut lines, mut list) = (lines.map(escape).peekable(), String::new());
    while let Some(line) = lines.next_if(|it| list.len() + it.len() < MAX_BYTES) {
        list.extend(["\n", &line]);
    }
    if lines.peek().is_some() {
        list += &format!(
            "\nand {} more; see \"fleetctl cluster alarms\"",
            lines.count()
        );
    }
    let json = match target.format {
        AlarmFormat::Ntfy => return ("text/plain; charset=utf-8", title + &list),
        AlarmFormat::Slack if list.is_empty() => json!({"text": title}),
        AlarmFormat::Slack => json!({"text": format!("{title}\n```{list}\n```")}),
        AlarmFormat::Json => {
            json!({"cluster": target.name, "text": title + &list, "begun": begun, "ended": ended})
        }
    };
    ("application/json", json.to_string())
}

async fn exchange(url: &str, request: request::Builder, body: String) -> Result<()> {
    let uri = url
        .parse::<Uri>()
        .ok()
        .filter(|it| matches!(it.scheme_str(), Some("http" | "https")));
    let request = request
        .uri(uri.context("invalid URL: expected https://HOST/PATH")?)
        .body(body.into())?;
    let response = http_client::Client::new("")?
        .with_proxies()
        .send(request)
        .await?;
    let pause = http_client::retry_after(response.headers()).unwrap_or_default();
    let refusal = Refusal {
        text: format!("{} answers with {}", host(url), response.status()),
        pause: pause.min(MAX_RETRY_AFTER),
    };
    ensure!(response.status().is_success(), refusal);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_a_unit_stays_text_and_a_storm_fits_into_a_message() {
        let begun = (0..500)
            .map(|it| (it.to_string(), "```\n<!channel> \u{1b}[2J".to_owned()))
            .collect();
        let target = AlarmTarget {
            format: AlarmFormat::Slack,
            ..AlarmTarget::default()
        };
        let (_, body) = body(
            &target,
            &Message {
                begun,
                ..Message::default()
            },
            "",
        );
        let body: serde_json::Value = serde_json::from_str(&body).expect("JSON");
        let text = body["text"].as_str().expect("a text");
        assert!(
            text.len() < 3_000 && text.contains(" more; ") && !text.contains(['<', '\u{1b}']),
            "{text}"
        );
        assert_eq!(text.matches("```").count(), 2);
    }
}
