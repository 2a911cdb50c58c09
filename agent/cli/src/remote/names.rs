//! Reads the value of `--agent`, and `agents.toml`, which gives agents names.

use std::path::{Path, PathBuf};

use groundswell_release::disk::read_bounded;
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;
use groundswell_release::text;

use super::Address;

const FILE_BYTES_MAX: usize = 1 << 20;
const EXAMPLE: &str = "write lines like: shop = \"ssh://root@web-1\"";

/// Never empty.
pub(super) fn resolve(agent: &str) -> Result<Vec<Address>, Problem> {
    if agent.contains('/') {
        return Ok(vec![parse(agent)?]);
    }
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let folder =
        variable("XDG_CONFIG_HOME").unwrap_or_else(|| variable("HOME").unwrap_or_default().join(".config"));
    look_up(agent.trim(), &folder.join("groundswell/agents.toml"))
}

fn parse(text: &str) -> Result<Address, Problem> {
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

fn look_up(name: &str, file: &Path) -> Result<Vec<Address>, Problem> {
    let bad = |why: String| Problem::bad_input(format!("cannot use {}", file.display()), why, EXAMPLE);
    let bytes = if file.exists() { read_bounded(file, FILE_BYTES_MAX)? } else { Vec::new() };
    let table: toml::Table = text::decode(bytes)
        .map_err(|why| bad(why.to_string()))?
        .parse()
        .map_err(|why| bad(format!("{why}").trim().to_owned()))?;
    let Some(value) = table.get(name) else {
        let todo = nearest(name, &table.keys().map(String::as_str).collect::<Vec<_>>()).map_or_else(
            || format!("for a host write ssh://{name}, or add the name to that file"),
            |near| format!("did you mean {near}?"),
        );
        return Err(Problem::not_found(
            format!("there is no agent named {name:?}"),
            format!("it is not in {}", file.display()),
            todo,
        ));
    };
    let values =
        value.as_array().filter(|list| !list.is_empty()).map_or(std::slice::from_ref(value), Vec::as_slice);
    values
        .iter()
        .map(|value| {
            parse(
                value
                    .as_str()
                    .ok_or_else(|| bad(format!("{name} is neither an address nor a list of them")))?,
            )
        })
        .collect()
}
