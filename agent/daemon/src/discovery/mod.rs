//! Finds the ready instances of a component, for DNS and the control API.
//!
//! Nothing is sent until a name is looked up. Then this agent asks the other members to keep telling it what they serve
//! of that component, until nobody here has looked it up for a while.
//!
//! | module | purpose |
//! |---|---|
//! | `telling` | what this machine serves, for those who watch |
//! | `directory` | watches others, and answers lookups |
//! | `names` | the names under `swell.internal`, and their records |
//! | `dns` | the DNS server |
//! | `resolver` | makes it the machine's first name server |

pub(crate) mod directory;
pub(crate) mod dns;
mod names;
pub mod resolver;
pub(crate) mod telling;
