//! The log, which goes to stderr. Under systemd, each line starts with its priority for the
//! journal.
//!
//! The journal's native protocol would store fields separately from the message, and `journalctl`
//! does not show them by default. Lines therefore contain the fields, such as an error's cause.

use std::fmt;
use std::io::IsTerminal;

use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::{FormatEvent, FormatFields, Writer};
use tracing_subscriber::fmt::{FmtContext, layer};
use tracing_subscriber::layer::{Layered, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

/// The filter for `verbosity` above 0: debug messages of fleetd, but not of its libraries.
const DEBUG_FILTER: &str = "info,fleetd=debug,api=debug,members=debug,agent=debug,\
     leader=debug,records=debug,store=debug";

/// Changes the level of the log while fleetd runs.
pub struct LogLevel(reload::Handle<EnvFilter, Registry>);

/// Starts the log. `RUST_LOG` in the environment overrides `verbosity`.
pub fn start(verbosity: i64) -> LogLevel {
    let (filter, handle) = reload::Layer::new(filter(verbosity));
    tracing_subscriber::registry()
        .with(filter)
        .with(output_layer())
        .init();
    LogLevel(handle)
}

impl LogLevel {
    /// Applies another `verbosity`.
    pub fn set(&self, verbosity: i64) {
        if let Err(error) = self.0.reload(filter(verbosity)) {
            tracing::warn!(%error, "changing the log level failed");
        }
    }
}

fn filter(verbosity: i64) -> EnvFilter {
    let default = if verbosity > 0 { DEBUG_FILTER } else { "info" };
    EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(default))
}

type FilteredRegistry = Layered<reload::Layer<EnvFilter, Registry>, Registry>;

/// Formats lines for the journal if stderr is connected to it, which systemd shows with
/// `JOURNAL_STREAM`. Otherwise lines have a time.
fn output_layer() -> Box<dyn Layer<FilteredRegistry> + Send + Sync> {
    let stderr = layer().with_writer(std::io::stderr);
    match std::env::var_os("JOURNAL_STREAM") {
        Some(_) => stderr.with_ansi(false).event_format(JournalFormat).boxed(),
        None => stderr
            .with_ansi(std::io::stderr().is_terminal())
            .with_target(false)
            .boxed(),
    }
}

/// Formats lines as `<4>message field=value`, with the priorities of sd-daemon(3).
struct JournalFormat;

impl<S, N> FormatEvent<S, N> for JournalFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        write!(writer, "<{}>", priority(*event.metadata().level()))?;
        context.format_fields(writer.by_ref(), event)?;
        writeln!(writer)
    }
}

fn priority(level: Level) -> u8 {
    match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        _ => 7,
    }
}
