//! Losing machines and going on: `swell fleet replace`, `backup`, `restore` and `drill`.

pub(super) mod backup;
pub(super) mod drill;
mod folder;
mod plan;
pub(super) mod replace;
pub(super) mod restore;
mod scratch;
