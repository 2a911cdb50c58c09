//! A libFuzzer entry point. The checks are in `delta/src/fuzzing`, where the plain tests run them too.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| groundswell_delta::fuzzing::bitcode(data));
