//! Components on one machine, as its administrator configures and steers them.

mod configured;
mod steering;
