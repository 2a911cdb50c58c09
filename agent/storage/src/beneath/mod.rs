//! Reaches paths in directories that a service, a container or an import can write to.
//!
//! The agent may be root, and any name in such a directory can become a symbolic link at any time. So [`Bounds`] walks a
//! path one name at a time and decides about each link, and the caller works on the [`Handle`] that it returns. Using
//! the original path again would undo that. Nothing here needs `openat2`.

mod bounds;
mod handle;
#[cfg(all(test, target_os = "linux"))]
mod tests;

pub use bounds::Bounds;
pub use handle::{Handle, Owner};

/// Whether this is root, or the agent's own user.
pub fn is_administrator(user: u32) -> bool {
    user == 0 || user == rustix::process::geteuid().as_raw()
}
