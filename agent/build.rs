//! Links an unoptimised `swell` for a fixed address.
//!
//! Such a build has half a million addresses that the loader would otherwise relocate at every start. The tests start it
//! for each command, probe and keeper, which took a quarter of their processor time. Optimised builds stay
//! position-independent.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is = |name: &str, value: &str| std::env::var(name).is_ok_and(|found| found == value);
    let is_static = std::env::var("CARGO_CFG_TARGET_FEATURE").is_ok_and(|all| all.contains("crt-static"));
    if is("OPT_LEVEL", "0") && is("CARGO_CFG_TARGET_OS", "linux") && !is_static {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}
