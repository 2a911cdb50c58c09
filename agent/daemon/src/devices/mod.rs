//! Both ends of a check-in. A *device* is often off or on a costly line, so it calls an always-on *hub* now and then.
//!
//! The core decides when to check in and what to say. This module does the rest:
//!
//! | module | job |
//! |---|---|
//! | `device` | delivers a device's check-ins, and watches its network |
//! | `budget` | what a device may still fetch on a metered line |
//! | `usage` | counts the month's bytes |
//! | `hub` | keeps the files that devices will come for, and when they were last seen |

mod budget;
mod device;
mod hub;
mod usage;

pub(crate) use self::device::{Device, DeviceEvent};
pub(crate) use self::hub::{Hub, take_check_in_answer};
