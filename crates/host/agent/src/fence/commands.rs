//! The running commands of `fleetctl exec`. A command shares the claim and the volumes of its unit,
//! so it must end when the unit loses them.

use std::sync::Arc;

use agent_plan::Version;
use model::UnitSpec;
use parking_lot::Mutex;
use tokio::sync::watch;

#[derive(Debug, Default)]
pub(crate) struct Commands(Mutex<Vec<(Arc<Version>, watch::Sender<()>)>>);

impl Commands {
    /// Registers a command. The caller must end the command when the returned receiver changes, and
    /// drop the receiver once the last process has exited.
    pub(crate) fn add(&self, unit: &Arc<Version>) -> watch::Receiver<()> {
        let ((sender, receiver), mut all) = (watch::channel(()), self.0.lock());
        all.retain(|(_, command)| !command.is_closed());
        all.push((Arc::clone(unit), sender));
        receiver
    }

    /// Ends the commands in the selected units, and waits for that.
    pub(super) async fn end(&self, is_selected: impl Fn(&UnitSpec) -> bool) {
        let mut selected = self.0.lock().clone();
        selected.retain(|(unit, command)| is_selected(&unit.spec) && command.send(()).is_ok());
        for (_, command) in selected {
            command.closed().await;
        }
    }
}
