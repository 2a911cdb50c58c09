//! Options that several verbs of `swell fleet` take, and the parsers of roles, keys and their holders.

use clap::{Args, value_parser};
use groundswell_operations::fleet::holder::Removal;
use groundswell_operations::fleet::min_agent::MinAgent;
use groundswell_operations::fleet::token::Terms;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::names::is_label;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::definition::Host;
use groundswell_release::joining::peer::parse_peer;
use groundswell_release::nearest::nearest;
use groundswell_release::roles::KeyRole;

use crate::options::{BadValue, parse_agent};

/// The minimum agent version for the fleet's documents.
#[derive(Args, Clone, Copy, Debug)]
pub(super) struct MinAgentArgs {
    /// Require at least this agent version; cannot be lowered later [default: as before]
    #[arg(long, value_name = "VERSION", value_parser = parse_agent)]
    needs_agent: Option<AgentVersion>,
    /// Exclude members with older agents: they get no releases or fleet changes until they are updated
    #[arg(long)]
    force: bool,
}

impl MinAgentArgs {
    pub(super) fn min_agent(self) -> MinAgent {
        MinAgent { needs_agent: self.needs_agent, force: self.force }
    }
}

#[derive(Args, Debug)]
pub(super) struct SecondStateArgs {
    /// Continue even if a stateful component that runs on one machine would also start on these machines, with separate
    /// data
    #[arg(long)]
    pub(super) separate_state: bool,
}

// The options that `fleet token` and `fleet init` share.
#[derive(Args, Debug)]
pub(super) struct TermsArgs {
    /// How many machines can use the token; for guests, how many at a time
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = value_parser!(u32).range(1..))]
    machines: u32,
    /// A machine that the others can reach, or its wss:// URL. Without one, they look only in their local network
    #[arg(long, value_name = "HOST[:PORT]", value_delimiter = ',', value_parser = parse_peer)]
    peer: Vec<String>,
}

impl TermsArgs {
    pub(super) fn terms(&self) -> Terms {
        Terms { machines: self.machines, peer: self.peer.clone() }
    }
}

pub(super) fn parse_role(text: &str) -> Result<KeyRole, BadValue> {
    if let Some(role) = KeyRole::all().find(|role| role.as_str().eq_ignore_ascii_case(text)) {
        return Ok(role);
    }
    let names: Vec<&str> = KeyRole::all().map(KeyRole::as_str).collect();
    Err(BadValue::among("roles", &names, nearest(text, &names)))
}

fn split(text: &str) -> Result<(KeyRole, &str), BadValue> {
    let (role, rest) =
        text.split_once('=').ok_or_else(|| BadValue("expected ROLE=VALUE, such as release=2".to_owned()))?;
    Ok((parse_role(role)?, rest))
}

/// Parses `ROLE=N`.
pub(super) fn parse_role_number(text: &str) -> Result<(KeyRole, u8), BadValue> {
    let (role, number) = split(text)?;
    match number.parse() {
        Ok(number) if (1..=16).contains(&number) => Ok((role, number)),
        _ => Err(BadValue(format!("{number:?} is not a number from 1 to 16"))),
    }
}

/// Parses `ROLE=KEY`.
pub(super) fn parse_role_key(text: &str) -> Result<(KeyRole, PublicKey), BadValue> {
    let (role, key) = split(text)?;
    Ok((role, parse_key(key)?))
}

fn parse_key(text: &str) -> Result<PublicKey, BadValue> {
    text.parse().map_err(|_| BadValue("a public key is 64 hexadecimal digits".to_owned()))
}

pub(super) fn parse_removal(text: &str) -> Result<Removal, BadValue> {
    if text.contains('=') {
        return parse_role_key(text).map(|(role, key)| Removal::Key(role, key));
    }
    parse_name(text).map(Removal::Holder)
}

pub(super) fn parse_name(text: &str) -> Result<String, BadValue> {
    if !is_label(text) || text.contains(',') {
        return Err(BadValue("a name is 1 to 64 bytes without spaces and commas".to_owned()));
    }
    Ok(text.to_owned())
}

pub(super) fn parse_named(text: &str) -> Result<(String, Option<PublicKey>), BadValue> {
    let Some((name, key)) = text.split_once('=') else { return Ok((parse_name(text)?, None)) };
    let key = parse_key(key)?;
    Ok((parse_name(name)?, Some(key)))
}

pub(super) fn parse_host(text: &str) -> Result<String, BadValue> {
    let below = text.strip_prefix("*.");
    let host = below.unwrap_or(text).parse::<Host>().map_err(BadValue::of)?;
    if !host.path.is_empty() {
        return Err(BadValue("leave the path out: a key gets the whole name".to_owned()));
    }
    Ok(if below.is_some() { format!("*.{}", host.name) } else { host.name })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_and_numbers_are_parsed_with_hints() {
        assert_eq!(parse_role_number("Emergency=2"), Ok((KeyRole::Emergency, 2)));
        assert!(parse_role_number("relase=2").expect_err("a typing error").to_string().contains("`release`"));
        for text in ["release", "release=", "release=0", "release=17", "release=x", "=1"] {
            assert!(parse_role_number(text).is_err(), "{text}");
        }
        assert!(parse_role_key("root=12").is_err());
    }
}
