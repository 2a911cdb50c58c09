//! Reads the value of `--agent`, and `agents.toml`, which gives agents names.

use std::path::{Path, PathBuf};

use groundswell_release::disk::read_bounded;
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;
use groundswell_units::text;

use super::Address;

const FILE_BYTES_MAX: usize = 1 << 20;
const EXAMPLE: &str = "write lines like: shop = \"ssh://root@web-1\"";

/// Returns the addresses that a value of `--agent` stands for. There is at least one.
pub(crate) fn resolve(agent: &str) -> Result<Vec<Address>, Problem> {
    if agent.contains('/') {
        return Ok(vec![parse(agent)?]);
    }
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let folder =
        variable("XDG_CONFIG_HOME").unwrap_or_else(|| variable("HOME").unwrap_or_default().join(".config"));
    look_up(agent.trim(), &folder.join("groundswell/agents.toml"))
}

/// Reads an address, which is no name.
pub(crate) fn parse(text: &str) -> Result<Address, Problem> {
    let bad = |why| {
        Problem::usage(
            format!("cannot use the agent {text:?}"),
            why,
            "write ssh://[USER@]HOST[:PORT][/SOCKET], or the path of a socket",
        )
    };
    match text.trim().split_once("://") {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("ssh") => {
            rest.parse().map(Address::Ssh).map_err(bad)
        }
        None if text.contains('/') => Ok(Address::Socket(text.into())),
        _ => Err(bad("it does not begin with ssh://")),
    }
}

/// Looks a name up in `agents.toml`, where it has an address or a list of them.
fn look_up(name: &str, file: &Path) -> Result<Vec<Address>, Problem> {
    let bad = |why: String| Problem::bad_input(format!("cannot use {}", file.display()), why, EXAMPLE);
    let bytes = if file.exists() { read_bounded(file, FILE_BYTES_MAX)? } else { Vec::new() };
    let text = text::decode(&bytes).map_err(|why| bad(why.to_string()))?;
    let table = text.parse::<toml::Table>().map_err(|why| bad(why.to_string().trim().to_owned()))?;

    let values = match table.get(name) {
        Some(toml::Value::Array(list)) if !list.is_empty() => list.as_slice(),
        Some(single) => std::slice::from_ref(single),
        None => return Err(unknown_name(name, &table, file)),
    };
    let mut addresses = Vec::new();
    for value in values {
        let Some(address) = value.as_str() else {
            return Err(bad(format!("{name} is neither an address nor a list of them")));
        };
        addresses.push(parse(address)?);
    }
    Ok(addresses)
}

fn unknown_name(name: &str, table: &toml::Table, file: &Path) -> Problem {
    let known: Vec<&str> = table.keys().map(String::as_str).collect();
    let todo = match nearest(name, &known) {
        Some(near) => format!("did you mean {near}?"),
        None => format!("for a host write ssh://{name}, or add the name to that file"),
    };
    Problem::not_found(
        format!("there is no agent named {name:?}"),
        format!("it is not in {}", file.display()),
        todo,
    )
}
