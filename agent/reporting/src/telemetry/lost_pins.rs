//! Notices when one operator's pin overwrites another's by accident.
//!
//! The fleet keeps each pin in a numbered *register*, where the highest rank wins. Two operators who do not see each
//! other's pins, as across a split network, may choose the same register.

use std::collections::BTreeMap;

use groundswell_explain::describe::gates::pins_in_force;
use groundswell_protocol::node::status::Status;
use groundswell_protocol::trust::pin::Pin;
use parking_lot::Mutex;

/// The pins in force as last seen, by register.
#[derive(Default)]
pub(super) struct PinTracker(Mutex<BTreeMap<u16, Pin>>);

impl PinTracker {
    pub(super) fn set(&self, status: &Status) {
        let pins = pins_in_force(status).into_iter().map(|status| &status.pin);
        let by_register = pins.map(|pin| (pin.register, pin.clone())).collect();
        *self.0.lock() = by_register;
    }

    /// Records `new`. Returns the pin that it replaces, if its operator cannot have seen that.
    pub(super) fn record(&self, new: &Pin) -> Option<Pin> {
        let mut pins = self.0.lock();
        let is_lifted = new.until == 0;
        let replaced =
            if is_lifted { pins.remove(&new.register) } else { pins.insert(new.register, new.clone()) };
        replaced.filter(|old| old != new && is_replaced_unseen(old, new))
    }
}

fn is_replaced_unseen(old: &Pin, new: &Pin) -> bool {
    let is_other_scope = old.machines != new.machines || old.component != new.component;
    // Lifting a pin and using its register again takes two steps.
    new.rank() == old.rank() || (is_other_scope && new.rank() == old.rank() + 1)
}
