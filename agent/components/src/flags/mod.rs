//! The feature flags that this machine answers for: those in its components' settings, and the fleet's kills, which
//! override them. The settings' driver and the event loop write them here, and [`server`] answers from them.

mod ofrep;
pub mod server;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use groundswell_api::settings::{FlagList, FlagView};
use groundswell_protocol::trust::kill::Kill;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_settings::flags::FlagSet;
use parking_lot::RwLock;

/// The flags of one component.
#[derive(Clone)]
pub(crate) struct VersionedFlags {
    pub(crate) version: String,
    pub(crate) set: Arc<FlagSet>,
}

/// A snapshot of all flags. It is copied on write, so a request holds no lock while it evaluates them.
#[derive(Clone, Default)]
struct State {
    components: BTreeMap<ComponentName, VersionedFlags>,
    /// The kills that are in force, by flag.
    kills: BTreeMap<String, Kill>,
}

#[derive(Default)]
pub struct Flags {
    listen: OnceLock<SocketAddr>,
    state: RwLock<Arc<State>>,
    has_flags: tokio::sync::watch::Sender<bool>,
}

impl Flags {
    /// Returns the server's address, or `None` until it has started.
    pub fn listen(&self) -> Option<SocketAddr> {
        self.listen.get().copied()
    }

    /// Waits until some component has had flags.
    async fn until_any(&self) {
        // This cannot fail, since `self` holds the sender.
        let _ = self.has_flags.subscribe().wait_for(|has_flags| *has_flags).await;
    }

    fn state(&self) -> Arc<State> {
        Arc::clone(&self.state.read())
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.write();
        change(Arc::make_mut(&mut state));
    }

    pub(crate) fn insert(&self, component: &ComponentName, flags: VersionedFlags) {
        self.has_flags.send_replace(true);
        self.change(|state| {
            state.components.insert(component.clone(), flags);
        });
    }

    pub(crate) fn remove(&self, component: &ComponentName) {
        self.change(|state| {
            state.components.remove(component);
        });
    }

    pub fn set_kills<'a>(&self, kills: impl Iterator<Item = &'a Kill>) {
        let in_force = kills.filter(|kill| !kill.is_lifted).map(|kill| (kill.flag.clone(), kill.clone()));
        self.change(|state| state.kills = in_force.collect());
    }

    pub fn list(&self) -> FlagList {
        let state = self.state();
        let views = state.components.iter().flat_map(|(component, VersionedFlags { version, set })| {
            set.flags.iter().map(|(key, flag)| FlagView {
                flag: key.clone(),
                component: component.clone(),
                version: version.clone(),
                enabled: flag.is_enabled,
                variants: flag.variants.clone(),
                default_variant: flag.default_variant.clone(),
                has_targeting: flag.has_targeting(),
            })
        });
        FlagList {
            listen: self.listen(),
            flags: views.collect(),
            kills: state.kills.values().cloned().collect(),
        }
    }
}
