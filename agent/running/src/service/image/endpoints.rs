//! Finds out by what the firewall can tell a component's containers from others.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use groundswell_release::definition::Network;
use serde::{Deserialize, Serialize};

use super::engine::{ContainerInfo, Engine};
use super::error::EngineError;
use crate::service::identity::is_alive;
use crate::service::proc;

/// One container that runs, be it the service's or a task's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    pub addresses: BTreeSet<IpAddr>,
    pub networks: Vec<Network>,
    /// The users of its processes, if it is on the machine's network.
    pub users: BTreeSet<u32>,
    /// The identity of the process that runs it.
    owner: String,
}

impl Endpoint {
    /// Lists those of a component. The engine is not asked again about the addresses of those that are `known`.
    pub async fn list(component: &str, data: &Path, known: &[Self]) -> Result<Vec<Self>, EngineError> {
        let engine = Engine::of(component, data);
        let mut all = Vec::new();
        for listed in engine.containers(&[]).await? {
            match known.iter().find(|known| known.owner == listed.owner && !known.addresses.is_empty()) {
                Some(known) => all.push(known.clone()),
                None => all.push(Self::read(&engine.inspect(&listed.id).await?, listed.owner)),
            }
        }
        Ok(all)
    }

    fn read(info: &ContainerInfo, owner: String) -> Self {
        let mut endpoint = Self { owner, ..Self::default() };
        for (_, settings) in info.0["NetworkSettings"]["Networks"].as_object().into_iter().flatten() {
            for (address, length) in
                [("IPAddress", "IPPrefixLen"), ("GlobalIPv6Address", "GlobalIPv6PrefixLen")]
            {
                let Some(Ok(address)) = settings[address].as_str().map(str::parse::<IpAddr>) else {
                    continue;
                };
                endpoint.addresses.insert(address);
                endpoint.networks.extend(format!("{address}/{}", settings[length]).parse::<Network>());
            }
        }
        if info.0["HostConfig"]["NetworkMode"] == "host"
            && let Some(first) = info.pid()
        {
            let processes = proc::descendants(first).into_iter().map(|(pid, _)| pid).chain([first]);
            endpoint.users = processes.filter_map(proc::user_of).collect();
        }
        endpoint
    }

    pub fn is_running(&self) -> bool {
        is_alive(&self.owner)
    }
}
