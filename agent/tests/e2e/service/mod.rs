//! Tests services with real processes, on the runner that `SWELL_TEST_RUNNER` names. The `swell` binary is both the shim
//! and the service.

mod accounts;
mod agents;
pub(crate) mod fixture;
mod full_stderr;
mod keeper;
mod probes;
mod shares;

mod switches;
