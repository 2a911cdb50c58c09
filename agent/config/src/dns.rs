//! The setting `dns`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::Deserialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum Dns {
    /// The agent makes itself the machine's first name server, and passes other names on.
    System,
    /// Only the fleet's names, for those who ask there.
    At(SocketAddr),
}

impl Dns {
    /// Link-local, since containers cannot reach the machine's loopback addresses.
    pub const SYSTEM_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(169, 254, 53, 53));

    pub fn address(self) -> SocketAddr {
        match self {
            Self::System => SocketAddr::new(Self::SYSTEM_IP, 53),
            Self::At(address) => address,
        }
    }
}

impl TryFrom<String> for Dns {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if text.trim().eq_ignore_ascii_case("system") {
            return Ok(Self::System);
        }
        text.trim()
            .parse()
            .map(Self::At)
            .map_err(|_| r#"`dns` is "system", or an address with a port such as "127.0.0.1:8600""#)
    }
}
