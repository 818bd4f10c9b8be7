//! A Chromium in the lab's network, driven through WebDriver.

use std::fs::File;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use fantoccini::actions::{InputSource, KeyAction, KeyActions};
use fantoccini::{Client, ClientBuilder, Locator};
use hyper_util::client::legacy::connect::HttpConnector;
use integration::{CHROMIUM_OPTIONS, Lab, wait_for};
use nix::sched::{CloneFlags, setns};
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};

pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

/// Each lab has its own loopback interface, so the port is free.
const DRIVER_PORT: u16 = 9515;

/// A browser with the screen of a phone. One at a time can run in a lab.
pub(super) struct Browser {
    /// Its thread is in the lab's network.
    runtime: Runtime,
    client: Client,
    driver: Child,
    /// The address of `fleetctl ui`, without a path.
    pub(super) site: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scripts {
    Allowed,
    Blocked,
}

impl Browser {
    /// Starts a browser, and opens a link of `fleetctl ui` or of the permanent address.
    pub(super) fn enter(lab: &Lab, link: &str, scripts: Scripts) -> Result<Browser> {
        let mut driver = lab.command("chromedriver");
        driver
            .arg(format!("--port={DRIVER_PORT}"))
            .env("HOME", lab.folder());
        let driver = driver
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .context("starting chromedriver")?;
        let network = File::open(lab.network_namespace())?;
        let join_network =
            move || setns(&network, CloneFlags::CLONE_NEWNET).expect("joining the lab's network");
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .on_thread_start(join_network)
            .enable_all()
            .build()?;
        let setting = if scripts == Scripts::Allowed { 1 } else { 2 };
        let options = json!({
            "args": CHROMIUM_OPTIONS,
            "prefs": { "profile.managed_default_content_settings.javascript": setting },
            "mobileEmulation": { "deviceMetrics": { "width": 390, "height": 844, "touch": false, "mobile": false } },
        });
        let client = wait_for("the browser", TIMEOUT, || {
            let mut builder = ClientBuilder::new(HttpConnector::new());
            builder.capabilities(
                [("goog:chromeOptions".to_owned(), options.clone())]
                    .into_iter()
                    .collect(),
            );
            let connect = async move {
                builder
                    .connect(&format!("http://127.0.0.1:{DRIVER_PORT}"))
                    .await
            };
            anyhow::Ok(runtime.block_on(runtime.spawn(connect))??)
        })?;
        runtime.block_on(client.goto(link))?;
        let parts = link.split_once("/enter/").or(link.split_once("/sign-in/"));
        let (site, _) = parts.context("not a link")?;
        Ok(Browser {
            runtime,
            client,
            driver,
            site: site.to_owned(),
        })
    }

    pub(super) fn open(&self, path: &str) -> Result<()> {
        Ok(self
            .runtime
            .block_on(self.client.goto(&format!("{}{path}", self.site)))?)
    }

    /// Evaluates an expression. This also works while the page's own script is blocked.
    pub(super) fn evaluate(&self, expression: &str) -> Result<Value> {
        Ok(self.runtime.block_on(
            self.client
                .execute(&format!("return {expression}"), Vec::new()),
        )?)
    }

    /// Counts the elements that a CSS selector matches.
    pub(super) fn count(&self, selector: &str) -> Result<usize> {
        Ok(self
            .runtime
            .block_on(self.client.find_all(Locator::Css(selector)))?
            .len())
    }

    /// Checks that the elements of a selector show a text now.
    pub(super) fn shows(&self, selector: &str, text: &str) -> Result<()> {
        let shown = |selector| {
            let texts =
                format!("[...document.querySelectorAll({selector:?})].map(it => it.innerText)");
            self.evaluate(&format!(r"{texts}.join(' ').replace(/\s+/g, ' ')"))
        };
        let is_shown = shown(selector)?
            .as_str()
            .is_some_and(|it| it.contains(text));
        ensure!(is_shown, "no {text:?} in {selector}: {}", shown("body")?);
        Ok(())
    }

    /// Waits without a reload until the elements of a selector show a text.
    pub(super) fn sees(&self, selector: &str, text: &str) -> Result<()> {
        wait_for(text, TIMEOUT, || self.shows(selector, text))
    }

    /// Loads a view until it shows a text.
    pub(super) fn reloads_until(&self, path: &str, selector: &str, text: &str) -> Result<()> {
        wait_for(text, TIMEOUT, || {
            self.open(path).and_then(|()| self.shows(selector, text))
        })
    }

    /// Moves the focus to the first link or button with this text.
    pub(super) fn focus(&self, text: &str) -> Result<()> {
        let all = "[...document.querySelectorAll('a, button')]";
        let focus = format!("{all}.find(it => it.innerText === {text:?}).focus()");
        wait_for(text, TIMEOUT, || self.evaluate(&focus).map(drop))
    }

    /// Follows the first link or button with this text, by keyboard, and waits for the next view.
    pub(super) fn activate(&self, text: &str) -> Result<()> {
        self.focus(text)?;
        self.evaluate("document.isPrevious = true")?;
        let value = fantoccini::key::Key::Enter.into();
        let keys = KeyActions::new("keyboard".to_owned())
            .then(KeyAction::Down { value })
            .then(KeyAction::Up { value });
        self.runtime.block_on(self.client.perform_actions(keys))?;
        wait_for("the next view", TIMEOUT, || {
            ensure!(
                self.evaluate("!document.isPrevious && document.readyState")? == "complete",
                "{text} has led nowhere"
            );
            Ok(())
        })
    }

    pub(super) fn type_into(&self, selector: &str, text: &str) -> Result<()> {
        let field = self
            .runtime
            .block_on(self.client.find(Locator::Css(selector)))?;
        Ok(self.runtime.block_on(field.send_keys(text))?)
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.runtime.block_on(self.client.clone().close());
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}
