//! Downloads corpus files into the cache with pip, npm or apt, from whichever registries they are configured for. A
//! file is used only if its digest matches the corpus.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use sha2::{Digest, Sha256};
use tempfile::TempDir;

use super::corpus::{CorpusFile, Extraction, Origin, PackageClient, PackageFile};
use super::process::{find_program, run};

const FETCH_TIMEOUT: Duration = Duration::from_secs(1_800);
const UNPACK_TIMEOUT: Duration = Duration::from_secs(600);
/// Pins the wheels' platform. They are never run, so it need not match this machine.
const WHEEL_ARGS: [&str; 17] = [
    "--only-binary",
    ":all:",
    "--implementation",
    "cp",
    "--python-version",
    "311",
    "--abi",
    "cp311",
    "--abi",
    "abi3",
    "--abi",
    "none",
    "--platform",
    "manylinux_2_34_x86_64",
    "--platform",
    "manylinux_2_28_x86_64",
    "--platform=manylinux_2_17_x86_64",
];

/// Returns the file's path in the cache, downloading it first if needed.
pub(super) fn fetch(cache: &Path, wanted: &CorpusFile, progress: &dyn Fn(&str)) -> anyhow::Result<PathBuf> {
    let cached = cache.join(&wanted.name);
    if cached.exists() {
        progress(&format!("checking {}", wanted.name));
        if matches_size_and_digest(&cached, wanted)? {
            return Ok(cached);
        }
    }
    let origin = match &wanted.origin {
        Origin::Package(origin) => origin,
        Origin::NotFetched(why) => {
            bail!("{why}; with {} in {} it would be measured", wanted.name, cache.display())
        }
    };
    progress(&format!("fetching {} {}", origin.package, origin.version));
    let (work, _lock) = groundswell_release::unfinished::folder(cache)
        .with_context(|| format!("cannot create a directory in {}", cache.display()))?;
    let package = download(work.path(), origin)?;
    progress(&format!("unpacking {}", wanted.name));
    let extracted = extract(&work, &package, origin)?;
    if !matches_size_and_digest(&extracted, wanted)? {
        bail!("{} {} does not match the corpus digest", origin.package, origin.version);
    }
    fs::rename(&extracted, &cached).with_context(|| format!("cannot move it to {}", cached.display()))?;
    Ok(cached)
}

fn matches_size_and_digest(path: &Path, wanted: &CorpusFile) -> anyhow::Result<bool> {
    let check = || -> io::Result<bool> {
        let mut file = File::open(path)?;
        if file.metadata()?.len() != wanted.bytes {
            return Ok(false);
        }
        let mut hasher = Sha256::new();
        let mut buffer = vec![0; 256 << 10];
        loop {
            match file.read(&mut buffer)? {
                0 => return Ok(hex::encode(hasher.finalize()) == wanted.sha256),
                read => hasher.update(&buffer[..read]),
            }
        }
    };
    check().with_context(|| format!("{} cannot be read", path.display()))
}

/// Downloads a package into `directory`, which must be empty.
fn download(directory: &Path, origin: &PackageFile) -> anyhow::Result<PathBuf> {
    let PackageFile { client, package, version, .. } = origin;
    let mut command = match client {
        PackageClient::Pip | PackageClient::PipSource => program(&["pip", "pip3"])?,
        PackageClient::Npm => program(&["npm"])?,
        PackageClient::Apt => program(&["apt-get"])?,
    };
    match client {
        PackageClient::Pip => {
            pip(&mut command).args(WHEEL_ARGS).arg(format!("{package}=={version}"));
        }
        PackageClient::PipSource => {
            pip(&mut command).args(["--no-binary", ":all:"]).arg(format!("{package}=={version}"));
        }
        PackageClient::Npm => {
            command.args(["pack", "--silent"]).arg(format!("{package}@{version}"));
        }
        PackageClient::Apt => {
            command.args(["download", "-q"]).arg(format!("{package}={version}"));
        }
    }
    command.current_dir(directory);
    run(&mut command, None, FETCH_TIMEOUT)?;
    let files = files_below(directory)?;
    match &files[..] {
        [file] => Ok(file.clone()),
        _ => Err(anyhow!("the package client downloaded {} files instead of one", files.len())),
    }
}

fn pip(command: &mut Command) -> &mut Command {
    command.args(["download", "--quiet", "--disable-pip-version-check", "--no-deps", "--dest", "."])
}

/// The first of these programs that is installed.
fn program(names: &[&str]) -> anyhow::Result<Command> {
    let found = names.iter().find_map(|name| find_program(name));
    found.map(Command::new).with_context(|| format!("{} is not installed", names.join(" or ")))
}

fn extract(work: &TempDir, package: &Path, origin: &PackageFile) -> anyhow::Result<PathBuf> {
    let extracted = work.path().join("taken");
    match origin.extraction {
        Extraction::Whole => Ok(package.to_owned()),
        Extraction::Gunzipped => {
            run_into(&extracted, program(&["gzip"])?.arg("-dc").arg(package))?;
            Ok(extracted)
        }
        Extraction::DebTar => {
            run_into(&extracted, program(&["dpkg-deb"])?.arg("--fsys-tarfile").arg(package))?;
            Ok(extracted)
        }
        Extraction::Inside => {
            fs::create_dir(&extracted)?;
            unpack(package, &extracted, origin.client)?;
            find_inside(&extracted, &origin.inside)
        }
    }
}

fn run_into(path: &Path, command: &mut Command) -> anyhow::Result<()> {
    let file = File::create_new(path)?;
    run(command, Some(file), UNPACK_TIMEOUT)?;
    Ok(())
}

/// Unpacks the archive format that `client` downloads.
fn unpack(package: &Path, directory: &Path, client: PackageClient) -> anyhow::Result<()> {
    let mut command = match client {
        // pip implies Python, which can unzip.
        PackageClient::Pip => program(&["python3"])?,
        PackageClient::PipSource | PackageClient::Npm => program(&["tar"])?,
        PackageClient::Apt => program(&["dpkg-deb"])?,
    };
    match client {
        PackageClient::Pip => command.args(["-m", "zipfile", "-e"]).arg(package).arg(directory),
        PackageClient::PipSource | PackageClient::Npm => {
            command.arg("-xzf").arg(package).arg("-C").arg(directory)
        }
        PackageClient::Apt => command.arg("-x").arg(package).arg(directory),
    };
    run(&mut command, None, UNPACK_TIMEOUT)?;
    Ok(())
}

/// The only file under `directory` that matches `pattern`.
fn find_inside(directory: &Path, pattern: &Path) -> anyhow::Result<PathBuf> {
    let files = files_below(directory)?;
    let mut matching = files
        .into_iter()
        .filter(|file| file.strip_prefix(directory).is_ok_and(|path| path_matches(path, pattern)));
    match (matching.next(), matching.next()) {
        (Some(file), None) => Ok(file),
        (None, _) => Err(anyhow!("there is no {} in the package", pattern.display())),
        (Some(_), Some(_)) => Err(anyhow!("there are several {} in the package", pattern.display())),
    }
}

/// Lists regular files recursively, without following symlinks.
fn files_below(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut unread = vec![directory.to_owned()];
    while let Some(directory) = unread.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            match entry.file_type()? {
                kind if kind.is_dir() => unread.push(entry.path()),
                kind if kind.is_file() => files.push(entry.path()),
                _ => {}
            }
        }
    }
    Ok(files)
}

/// Matches component by component.
fn path_matches(path: &Path, pattern: &Path) -> bool {
    let path: Vec<_> = path.iter().collect();
    let pattern: Vec<_> = pattern.iter().collect();
    path.len() == pattern.len() && path.into_iter().zip(pattern).all(|(name, like)| name_matches(name, like))
}

/// Supports one `*` wildcard.
fn name_matches(name: &OsStr, pattern: &OsStr) -> bool {
    let name = name.to_string_lossy();
    let pattern = pattern.to_string_lossy();
    pattern.split_once('*').map_or(name == pattern, |(begin, end)| {
        name.len() >= begin.len() + end.len() && name.starts_with(begin) && name.ends_with(end)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_matches_within_one_path_component() {
        let like = |path: &str, pattern: &str| path_matches(Path::new(path), Path::new(pattern));
        assert!(like("a-1.2.data/scripts/a", "a-*.data/scripts/a"));
        assert!(like("a", "a"));
        for (path, pattern) in
            [("a-1/b/c", "a-*/c"), ("a-1.dat/b", "a-*.data/b"), ("b/a", "a"), ("aa", "aa*a")]
        {
            assert!(!like(path, pattern), "{path} {pattern}");
        }
    }

    #[test]
    fn cached_file_is_used_only_if_its_digest_matches() {
        let cache = tempfile::tempdir().expect("temp dir");
        let wanted = CorpusFile {
            name: "x.old".to_owned(),
            bytes: 3,
            sha256: "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad".to_owned(),
            origin: Origin::NotFetched("it is made by hand".to_owned()),
        };
        let try_it = || fetch(cache.path(), &wanted, &|_| {});
        assert!(try_it().expect_err("not there").to_string().contains("made by hand; with x.old in "));
        fs::write(cache.path().join("x.old"), "abd").expect("write");
        assert!(try_it().is_err());
        fs::write(cache.path().join("x.old"), "abc").expect("write");
        assert_eq!(try_it().unwrap(), cache.path().join("x.old"));
    }
}
