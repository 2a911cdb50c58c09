//! The setting `dns`: where the agent's name server answers for the names under `swell.internal`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::Deserialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum Dns {
    /// The agent makes itself the machine's first name server, and passes other names on.
    System,
    /// The agent answers only the fleet's names, and only at this address.
    At(SocketAddr),
}

impl Dns {
    /// The address of [`Dns::System`]. It is link-local, since containers cannot reach the machine's loopback
    /// addresses.
    pub const SYSTEM_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(169, 254, 53, 53));

    /// Returns the address at which the name server listens.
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
