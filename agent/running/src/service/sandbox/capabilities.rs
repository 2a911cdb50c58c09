//! Gives a program exactly the capabilities(7) that its definition names, whichever user it runs as.

use std::io;

use rustix::thread::{
    CapabilitySet, CapabilitySets, capabilities, capability_is_in_bounding_set,
    configure_capability_in_ambient_set, remove_capability_from_bounding_set, set_capabilities,
    set_keep_capabilities, set_no_new_privs,
};

#[derive(Debug, thiserror::Error)]
#[error("{name:?} is no capability: see capabilities(7)")]
pub(super) struct UnknownCapability {
    name: String,
}

pub(super) fn parse(names: &[String]) -> Result<CapabilitySet, UnknownCapability> {
    let parse_one = |name: &String| {
        let found = name.strip_prefix("CAP_").and_then(CapabilitySet::from_name);
        found.ok_or_else(|| UnknownCapability { name: name.clone() })
    };
    names.iter().map(parse_one).collect()
}

/// Parses the names, and fails if this process lacks one of those capabilities.
pub(super) fn available(names: &[String]) -> io::Result<CapabilitySet> {
    let wanted = parse(names).map_err(io::Error::other)?;
    match wanted.difference(capabilities(None)?.permitted).iter_names().next() {
        None => Ok(wanted),
        Some((name, _)) => Err(io::Error::other(format!(
            "the agent cannot grant CAP_{name}, which it lacks itself: run it as root with that capability"
        ))),
    }
}

/// Carries these capabilities, and no others, through `switch_user` and the next exec.
pub(super) fn keep_exactly(names: &[String], switch_user: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let failed = |error| io::Error::other(format!("this machine refuses to set `capabilities`: {error}"));
    let wanted = available(names)?;
    limit_to(wanted).and_then(|()| set_keep_capabilities(true)).map_err(failed)?;
    switch_user()?;
    set_capabilities(None, CapabilitySets { effective: wanted, permitted: wanted, inheritable: wanted })
        .and_then(|()| {
            wanted.iter().try_for_each(|capability| configure_capability_in_ambient_set(capability, true))
        })
        .map_err(failed)
}

/// Keeps this process and its descendants from ever gaining other capabilities.
fn limit_to(wanted: CapabilitySet) -> rustix::io::Result<()> {
    if !capabilities(None)?.effective.contains(CapabilitySet::SETPCAP) {
        // The bounding set cannot be changed, but this too keeps an exec from adding capabilities.
        return set_no_new_privs(true);
    }
    // By number, since the kernel may know more of them than this build.
    (0..u64::BITS)
        .map(|bit| CapabilitySet::from_bits_retain(1 << bit))
        .filter(|capability| {
            !wanted.contains(*capability) && capability_is_in_bounding_set(*capability).unwrap_or(false)
        })
        .try_for_each(remove_capability_from_bounding_set)
}
