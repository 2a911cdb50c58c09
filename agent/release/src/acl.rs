//! Lets one more user read a private file, by an access control list as in acl(5).
//!
//! With a list, the group's bits in a file's mode show the list's mask. [`own_mode`] undoes that, so that the file
//! still counts as it was released.

#![cfg(target_os = "linux")]

use std::io;
use std::path::Path;

use rustix::fs::{XattrFlags, getxattr, setxattr};

const ATTRIBUTE: &str = "system.posix_acl_access";
/// The kernel's form, of `linux/posix_acl_xattr.h`: a version, then entries of tag, rights and id, by rising tag.
const VERSION: [u8; 4] = 2_u32.to_le_bytes();
const ENTRY_BYTES: usize = 8;
const OWNER: u8 = 0x01;
const USER: u8 = 0x02;
const GROUP: u8 = 0x04;
const MASK: u8 = 0x10;
const OTHERS: u8 = 0x20;
const NO_ID: u32 = u32::MAX;
/// Where an entry has its tag and its rights.
const TAG_OFFSET: usize = 0;
const RIGHTS_OFFSET: usize = 2;
const MAY_READ: u8 = 0o4;
const MAY_EXECUTE: u8 = 0o1;
/// The length of the lists made here. Longer ones are somebody else's.
const LIST_BYTES: usize = VERSION.len() + 5 * ENTRY_BYTES;

/// Returns the file's list, if it has the length of those made here.
fn read(path: &Path) -> Option<[u8; LIST_BYTES]> {
    let mut list = [0; LIST_BYTES];
    let length = getxattr(path, ATTRIBUTE, &mut list[..]).ok()?;
    (length == LIST_BYTES).then_some(list)
}

/// Returns `mode` without what [`let_read`] added.
pub fn own_mode(path: &Path, mode: u32) -> u32 {
    let Some(list) = read(path) else { return mode };
    let mut entries = list[VERSION.len()..].chunks_exact(ENTRY_BYTES);
    let Some(group) = entries.find(|entry| entry[TAG_OFFSET] == GROUP) else { return mode };

    // Clear those of the group's bits that its own entry does not grant.
    let group_bits = u32::from(group[RIGHTS_OFFSET]) << 3;
    mode & (!0o070 | group_bits)
}

/// Lets `user` read the file, and execute or enter it if its owner may. Replaces any other list.
pub fn let_read(path: &Path, mode: u32, user: u32) -> io::Result<()> {
    let [owner, group, others] =
        [6, 3, 0].map(|shift| (own_mode(path, mode) >> shift).to_le_bytes()[0] & 0o7);
    let granted = MAY_READ | (owner & MAY_EXECUTE);

    let mut list = VERSION.to_vec();
    for (tag, rights, id) in [
        (OWNER, owner, NO_ID),
        (USER, granted, user),
        (GROUP, group, NO_ID),
        (MASK, group | granted, NO_ID),
        (OTHERS, others, NO_ID),
    ] {
        list.extend([tag, 0, rights, 0].into_iter().chain(id.to_le_bytes()));
    }

    // A write would change the file's ctime, and so have it hashed again.
    if read(path).is_none_or(|present| present[..] != list) {
        setxattr(path, ATTRIBUTE, &list, XattrFlags::empty())?;
    }
    Ok(())
}
