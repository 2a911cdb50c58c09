//! The user that each machine makes for an application.

use groundswell_protocol::trust::names::ComponentName;

use crate::definition::OWN_USER_PREFIX;

const USER_BYTES_MAX: usize = 32;

pub fn own_user_of(application: &ComponentName) -> String {
    let mut user = format!("{OWN_USER_PREFIX}{application}").replace('.', "-");
    user.truncate(USER_BYTES_MAX);
    user
}
