//! A trouble that a background task has found, and that this machine's health reports as it is.

use groundswell_api::reports::TroubleKind;
use groundswell_protocol::trust::names::ComponentName;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) kind: TroubleKind,
    /// It may run on another machine.
    pub(crate) component: ComponentName,
    pub(crate) why: String,
}
