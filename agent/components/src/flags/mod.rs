//! The feature flags that this machine answers for: those of its components, under the fleet's kills.

pub mod server;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use groundswell_api::settings::{FlagList, FlagView};
use groundswell_protocol::trust::kill::Kill;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_settings::flags::FlagSet;

#[derive(Clone, Default)]
struct State {
    /// Each with its version's name.
    sets: BTreeMap<ComponentName, (String, Arc<FlagSet>)>,
    /// Those in force, by flag.
    kills: BTreeMap<String, Kill>,
}

#[derive(Default)]
pub struct Flags {
    listen: OnceLock<SocketAddr>,
    state: RwLock<Arc<State>>,
    has_flags: tokio::sync::watch::Sender<bool>,
}

impl Flags {
    /// `None` until a server has started.
    pub fn listen(&self) -> Option<SocketAddr> {
        self.listen.get().copied()
    }

    async fn until_any(&self) {
        // The sender is this very value.
        let _ = self.has_flags.subscribe().wait_for(|has_flags| *has_flags).await;
    }

    fn state(&self) -> Arc<State> {
        Arc::clone(&self.state.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(Arc::make_mut(&mut self.state.write().unwrap_or_else(PoisonError::into_inner)));
    }

    pub fn set(&self, component: &ComponentName, set: Option<(String, Arc<FlagSet>)>) {
        if set.is_some() {
            self.has_flags.send_replace(true);
        }
        self.change(|state| match set {
            Some(set) => drop(state.sets.insert(component.clone(), set)),
            None => drop(state.sets.remove(component)),
        });
    }

    pub fn set_kills<'a>(&self, kills: impl Iterator<Item = &'a Kill>) {
        let in_force = kills.filter(|kill| !kill.is_lifted).map(|kill| (kill.flag.clone(), kill.clone()));
        self.change(|state| state.kills = in_force.collect());
    }

    pub fn list(&self) -> FlagList {
        let state = self.state();
        let views = state.sets.iter().flat_map(|(component, (version, set))| {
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
