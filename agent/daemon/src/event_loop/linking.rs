//! The link's settings, from the configuration, the join record and the environment.

use groundswell_api::network::{Notice, NoticeKind};
use groundswell_config::Config;
use groundswell_http::proxy::{self, Proxy};
use groundswell_network::link::LinkSettings;
use groundswell_protocol::trust::policy::FleetId;

use super::membership::Membership;

/// A guest needs few links, and members have only so many.
const GUEST_LINKS: usize = 4;

pub(super) fn link_settings(config: &Config, membership: &Membership, fleet: FleetId) -> LinkSettings {
    let mut settings = LinkSettings::new(membership.identity.seed(), fleet.0.to_string());
    settings.listen.clone_from(&config.listen);
    settings.announce.clone_from(&config.announce);
    settings.bootstrap.clone_from(&config.bootstrap);
    settings.peer_cache = Some(config.data.join("neighbours"));
    settings.discover = config.discover;
    settings.relay = config.relay;
    settings.links_max = Some(config.links_max);
    settings.is_device = membership.is_device;
    settings.join_handler = Some(membership.hearing.clone());
    if membership.guest_record().is_some() && !membership.hearing.is_enrolled() {
        settings.connections_target = GUEST_LINKS;
        settings.relay = false;
    }
    settings
}

/// One that cannot be used must not keep the agent from starting: it may be meant for other programs.
pub(super) fn find_proxy(membership: &Membership) -> (Option<Proxy>, Option<Notice>) {
    let named = proxy::of_environment().or_else(|| membership.hearing.record.as_ref()?.proxy.clone());
    match named.map(|(url, exceptions)| Proxy::new(&url, &exceptions)).transpose() {
        Ok(proxy) => (proxy, None),
        Err(why) => {
            let what = format!("HTTPS_PROXY is not used, since {why}");
            tracing::warn!("{what}.");
            let todo = "set it to http://USER:PASSWORD@HOST:PORT, and start the agent again".to_owned();
            (None, Some(Notice { kind: NoticeKind::Proxy, node: None, what, todo }))
        }
    }
}
