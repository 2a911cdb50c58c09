//! Translates what Traefik's labels imply: the service has clients, although it may publish no port.

use serde_json::Value;

use super::keys::{Keys, text_of};
use super::translation::Translation;

/// The agent replaces its value by the engine's name for that network, so it is never sealed.
pub(super) const NETWORK_LABEL: &str = "traefik.docker.network";

impl Translation<'_> {
    fn labels(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.project.model["services"][&self.service.name]["labels"].as_object().into_iter().flatten()
    }

    pub(super) fn is_behind_traefik(&self) -> bool {
        let is_disabled =
            self.labels().any(|(name, value)| name == "traefik.enable" && text_of(value) == "false");
        !is_disabled && self.labels().any(|(name, _)| name.starts_with("traefik."))
    }

    /// Returns the TCP ports to which the labels send clients.
    pub(super) fn traefik_ports(&self) -> Vec<u16> {
        if !self.is_behind_traefik() {
            return Vec::new();
        }
        let names_port = |name: &str| {
            !name.starts_with("traefik.udp.") && name.to_lowercase().ends_with(".loadbalancer.server.port")
        };
        let labels = self.labels().filter(|(name, _)| names_port(name));
        labels.filter_map(|(_, port)| text_of(port).parse().ok()).collect()
    }

    /// Tells Traefik which of several networks to use. Its own setting for that does not know the engine's names.
    pub(super) fn choose_traefik_network(&mut self, keys: &Keys<'_>, networks: &[String]) {
        if !self.is_behind_traefik()
            || networks.len() < 2
            || self.labels().any(|(name, _)| name == NETWORK_LABEL)
        {
            return;
        }
        let traefik = self.project.service_models().find(|(_, model)| is_traefik(&text_of(&model["image"])));
        let its_networks = traefik.map(|(name, _)| self.project.networks_of(name)).unwrap_or_default();
        match networks.iter().find(|network| its_networks.contains(network)) {
            Some(shared) => self.options.push(format!("--label={NETWORK_LABEL}={shared}")),
            None => {
                keys.note("labels", format!("Traefik may choose any of its networks: set {NETWORK_LABEL}"));
            }
        }
    }
}

fn is_traefik(image: &str) -> bool {
    let last_part = image.rsplit('/').next().unwrap_or(image);
    last_part.split([':', '@']).next() == Some("traefik")
}
