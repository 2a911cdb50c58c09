//! Passes an operator's command to a component. `start` and `restart` also end the core's pause before a retry.

use groundswell_api::components::{Action, ActionError, ActionOutcome};
use groundswell_protocol::node::Input;
use groundswell_protocol::trust::names::ComponentName;
use tokio::sync::oneshot;

use super::Agent;

type Answer = oneshot::Sender<Result<ActionOutcome, ActionError>>;

impl Agent {
    pub(super) fn act(&mut self, component: ComponentName, action: Action, answer: Answer) {
        if matches!(action, Action::Restore { .. }) {
            self.feed(Input::Restored(component.clone()));
        }
        let has_version = self.node.installed(&component).is_some_and(|slots| slots.active.is_some());
        let retries = action == Action::Start || action == Action::Restart && !has_version;
        let Some(version) = self.node.awaits_retry(&component).filter(|_| retries) else {
            return self.components.act(&component, action, answer);
        };
        let retry = format!("{component} {version} is tried again now: `swell status` shows how it goes");
        let (own, answered) = oneshot::channel();
        // The component's task has this before the trial.
        self.components.act(&component, action, own);
        self.feed(Input::Retry(component));
        tokio::spawn(async move {
            let what = match answered.await {
                Ok(Ok(outcome)) => format!("{}; {retry}", outcome.what),
                Ok(Err(ActionError::Failed(why))) => format!("{why}; {retry}"),
                // It has no version to start.
                Ok(Err(_)) | Err(_) => retry,
            };
            // The client may have gone.
            let _ = answer.send(Ok(ActionOutcome { what, snapshot: None, snapshot_unix_ms: None }));
        });
    }
}
