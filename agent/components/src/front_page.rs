//! Asks `GET /` of a service that has no readiness probe, as its proxy does for a new version.

use std::net::SocketAddr;

use groundswell_proxy::readiness::ask_front_page;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum FrontPage {
    /// The service's task has not looked yet.
    #[default]
    Unknown,
    /// The service has a probe of its own, or is not known to speak HTTP.
    NotAsked,
    /// Each address reaches one instance.
    At { addresses: Vec<SocketAddr>, headers: Vec<(String, String)> },
}

pub(crate) enum Answer {
    NotAsked,
    NotReady,
    Passes,
    Fails(String),
}

impl FrontPage {
    pub(crate) async fn ask(&self) -> Answer {
        let (addresses, headers) = match self {
            Self::Unknown => return Answer::NotReady,
            Self::NotAsked => return Answer::NotAsked,
            Self::At { addresses, headers } => (addresses, headers),
        };
        if addresses.is_empty() {
            return Answer::NotReady;
        }
        for address in addresses {
            if let Err(why) = ask_front_page(*address, headers).await {
                return Answer::Fails(why.to_string());
            }
        }
        Answer::Passes
    }
}
