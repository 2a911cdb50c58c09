//! The compared delta tools, and the command lines that give their smallest deltas.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::{Serialize, Serializer};

use super::process::find_program;

/// From this file size on, only one argument set is tried per tool.
const LARGE_BYTES: u64 = 100 << 20;
/// Log2 of the smallest window used, so that it is never below zstd's default at level 19.
const ZSTD_WINDOW_LOG_MIN: u32 = 27;
/// Log2 of the largest window that zstd supports.
const ZSTD_WINDOW_LOG_MAX: u32 = 31;
/// Default and maximum size of xdelta3's source window.
const XDELTA_WINDOW_BYTES: (u64, u64) = (64 << 20, 2 << 30);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tool {
    /// `swell delta diff`.
    SwellBest,
    /// `swell delta diff --fast`.
    SwellFast,
    /// bsdiff 4 and bspatch.
    Bsdiff,
    /// xdelta3.
    Xdelta3,
    /// zstd with the old file as its reference.
    Zstd,
    /// HDiffPatch's hdiffz and hpatchz.
    Hdiffpatch,
}

/// Input and output paths of one measurement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Files<'a> {
    pub(super) old: &'a Path,
    pub(super) new: &'a Path,
    /// Size of the larger input.
    pub(super) bytes: u64,
    pub(super) delta: &'a Path,
    pub(super) output: &'a Path,
}

/// The two programs of a tool.
#[derive(Clone, Debug)]
pub(super) struct Programs {
    pub(super) maker: PathBuf,
    pub(super) applier: PathBuf,
}

impl Tool {
    /// Ours come first.
    pub(crate) const ALL: [Self; 6] =
        [Self::SwellBest, Self::SwellFast, Self::Bsdiff, Self::Xdelta3, Self::Zstd, Self::Hdiffpatch];
    /// All tools except ours.
    pub(crate) const PEERS: [Self; 4] = [Self::Bsdiff, Self::Xdelta3, Self::Zstd, Self::Hdiffpatch];

    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::SwellBest => "swell",
            Self::SwellFast => "swell-fast",
            Self::Bsdiff => "bsdiff",
            Self::Xdelta3 => "xdelta3",
            Self::Zstd => "zstd",
            Self::Hdiffpatch => "hdiffpatch",
        }
    }

    #[must_use]
    pub(crate) fn is_ours(self) -> bool {
        matches!(self, Self::SwellBest | Self::SwellFast)
    }

    /// Locates the tool's executables. The error names the missing one.
    pub(super) fn programs(self, swell: &Path) -> anyhow::Result<Programs> {
        let (maker, applier) = match self {
            Self::SwellBest | Self::SwellFast => {
                return Ok(Programs { maker: swell.to_owned(), applier: swell.to_owned() });
            }
            Self::Bsdiff => ("bsdiff", "bspatch"),
            Self::Xdelta3 => ("xdelta3", "xdelta3"),
            Self::Zstd => ("zstd", "zstd"),
            Self::Hdiffpatch => ("hdiffz", "hpatchz"),
        };
        let locate =
            |program: &str| find_program(program).with_context(|| format!("{program} is not installed"));
        Ok(Programs { maker: locate(maker)?, applier: locate(applier)? })
    }

    /// Argument sets for making a delta. The smallest result counts.
    pub(super) fn diff_arg_sets(self, files: &Files<'_>) -> Vec<Vec<OsString>> {
        let Files { old, new, bytes, delta, .. } = *files;
        let is_large = bytes >= LARGE_BYTES;
        match self {
            Self::SwellBest | Self::SwellFast => {
                let mut args = split_args("delta diff --quiet --force --threads 1");
                if self == Self::SwellFast {
                    args.push("--fast".into());
                }
                args.extend([old.into(), new.into(), "-o".into(), delta.into()]);
                vec![args]
            }
            Self::Bsdiff => vec![vec![old.into(), new.into(), delta.into()]],
            // Without -D, compressed input is decompressed and then recompressed to different bytes.
            Self::Xdelta3 => {
                let mut args = split_args("-9 -D -f -e -B");
                args.push(xdelta_window(bytes).into());
                args.extend(["-s".into(), old.into(), new.into(), delta.into()]);
                vec![args]
            }
            Self::Zstd => {
                let levels: &[&str] = if is_large { &["-19"] } else { &["-19", "--ultra -22"] };
                levels.iter().map(|level| zstd_diff_args(level, files)).collect()
            }
            Self::Hdiffpatch => {
                let matchings: &[&str] = if is_large {
                    &["-m-6 -SD"]
                } else {
                    &["-m-6 -SD", "-m-1 -SD -block-0", "-m-1 -cache -block-0"]
                };
                let args_for = |matching: &&str| {
                    let mut args = split_args(matching);
                    args.extend(split_args("-p-1 -c-lzma2-9-64m -f"));
                    args.extend([old.into(), new.into(), delta.into()]);
                    args
                };
                matchings.iter().map(args_for).collect()
            }
        }
    }

    pub(super) fn apply_args(self, files: &Files<'_>) -> Vec<OsString> {
        let Files { old, bytes, delta, output, .. } = *files;
        match self {
            Self::SwellBest | Self::SwellFast => {
                let mut args = split_args("delta apply --quiet --force");
                args.extend([old.into(), delta.into(), "-o".into(), output.into()]);
                args
            }
            Self::Bsdiff => vec![old.into(), output.into(), delta.into()],
            Self::Xdelta3 => {
                let mut args = split_args("-D -f -d -B");
                args.push(xdelta_window(bytes).into());
                args.extend(["-s".into(), old.into(), delta.into(), output.into()]);
                args
            }
            Self::Zstd => {
                let mut args = split_args("-q -f -d --memory=2048MB");
                args.push(format!("--long={}", zstd_window_log(bytes)).into());
                args.extend([patch_from_arg(old), delta.into(), "-o".into(), output.into()]);
                args
            }
            Self::Hdiffpatch => vec!["-f".into(), old.into(), delta.into(), output.into()],
        }
    }
}

impl Serialize for Tool {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

fn split_args(text: &str) -> Vec<OsString> {
    text.split(' ').map(OsString::from).collect()
}

fn zstd_diff_args(level: &str, files: &Files<'_>) -> Vec<OsString> {
    let mut args = split_args(level);
    // One thread compresses slightly better here, and keeps the times comparable.
    args.extend(split_args("-q -f --single-thread"));
    args.push(format!("--long={}", zstd_window_log(files.bytes)).into());
    args.extend([patch_from_arg(files.old), files.new.into(), "-o".into(), files.delta.into()]);
    args
}

/// Log2 of a window that covers the entire old file.
fn zstd_window_log(bytes: u64) -> u32 {
    let log = bytes.checked_next_power_of_two().map_or(u64::BITS, u64::ilog2);
    log.clamp(ZSTD_WINDOW_LOG_MIN, ZSTD_WINDOW_LOG_MAX)
}

fn patch_from_arg(old: &Path) -> OsString {
    let mut reference = OsString::from("--patch-from=");
    reference.push(old);
    reference
}

fn xdelta_window(bytes: u64) -> String {
    let (least, most) = XDELTA_WINDOW_BYTES;
    bytes.checked_next_power_of_two().unwrap_or(most).clamp(least, most).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_cover_the_entire_old_file() {
        assert_eq!([1, 1 << 27, (1 << 27) + 1, u64::MAX].map(zstd_window_log), [27, 27, 28, 31]);
        assert_eq!(xdelta_window(1), "67108864");
        assert_eq!(xdelta_window(u64::MAX), "2147483648");
    }

    #[test]
    fn large_files_get_a_single_argument_set() {
        let path = Path::new("x");
        let files = Files { old: path, new: path, bytes: 1, delta: path, output: path };
        let large = Files { bytes: 1 << 30, ..files };
        for tool in Tool::ALL {
            assert!(!tool.diff_arg_sets(&files).is_empty() && tool.diff_arg_sets(&large).len() == 1);
        }
    }
}
