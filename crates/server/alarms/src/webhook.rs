//! Sends messages in the format of a webhook. No error has its URL, or the body of its response.

use anyhow::{Context, Result, ensure};
use api_types::v2::{AlarmFormat, AlarmTarget};
use http::header::CONTENT_TYPE;
use http::{Request, Uri, request};
use serde_json::json;

use crate::changes::Message;

/// Slack allows 3,000 characters in a block, and ntfy makes a file of more than 4,096 bytes.
const MAX_BYTES: usize = 2_500;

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
    let status = https::Client::new("")?.send(request).await?.status();
    ensure!(status.is_success(), "{} answers with {status}", host(url));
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
