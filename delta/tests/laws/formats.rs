//! Each format, with its feature on and off, against a patch that a released `swell` made (`tests/released/`).

use std::assert_matches;
use std::fs;

use groundswell_delta::{Limits, Options, Reason, ScratchMemory, apply, diff};

/// `missing` is the feature that the error must name, unless the format `is_built`.
fn check(name: &str, is_built: bool, missing: &str) {
    let read = |end| fs::read(format!("{}/tests/released/{name}.{end}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let old = read("old");
    let new = read("new");
    let released = read("patch");
    let applied = |patch: &[u8]| {
        let mut output = Vec::new();
        apply(&old, &patch, &mut output, &ScratchMemory, &Limits::default()).map(|_| output)
    };
    let mut patch = Vec::new();
    diff(&old, &new, &Options::default(), &mut |_| {}, &mut patch).unwrap();
    assert!(applied(&patch).unwrap() == new, "the patch makes another file");
    if is_built {
        assert!(applied(&released).unwrap() == new, "the released patch makes another file");
        // A newer compressor may write other bytes, which every version reads.
        assert!(patch.len() <= released.len() + 8, "the patch has grown to {} bytes", patch.len());
    } else {
        let error = applied(&released).unwrap_err();
        assert_matches!(error.reason, Reason::MissingFeature(_), "{error}");
        assert!(error.to_string().contains(&format!("`{missing}`")), "{error}");
    }
}

#[test]
fn bitcode_patch_is_applied_or_refused_by_name() {
    check(
        "bitcode",
        cfg!(feature = "bitcode"),
        if cfg!(feature = "containers") { "bitcode" } else { "containers" },
    );
}

#[test]
fn containers_patch_is_applied_or_refused_by_name() {
    check("containers", cfg!(feature = "containers"), "containers");
}

#[test]
fn executables_patch_is_applied_or_refused_by_name() {
    check("executables", cfg!(feature = "executables"), "executables");
}

#[test]
fn tensors_patch_is_applied_or_refused_by_name() {
    check("tensors", cfg!(feature = "tensors"), "tensors");
}

#[test]
fn wasm_patch_is_applied_or_refused_by_name() {
    check("wasm", cfg!(feature = "wasm"), "wasm");
}
