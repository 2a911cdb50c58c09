//! Names of platforms, as container images have them: `amd64`, `arm64`, `arm/v7`.

/// The known platforms, each with the other names that `uname -m`, Debian and people have for it.
const ALL: [(&str, &[&str]); 9] = [
    ("amd64", &["x86_64", "x86-64", "x64", "amd64/v1"]),
    ("arm64", &["aarch64", "arm64/v8"]),
    ("arm/v7", &["arm", "armv7", "armv7l", "armv8l", "armhf"]),
    ("arm/v6", &["armv6", "armv6l"]),
    ("386", &["x86", "i386", "i486", "i586", "i686"]),
    ("riscv64", &[]),
    ("ppc64le", &["ppc64el"]),
    ("s390x", &[]),
    ("loong64", &["loongarch64"]),
];

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name:?} is no platform: these are {}", ALL.map(|(known, _)| known).join(", "))]
pub struct UnknownPlatform {
    pub name: String,
}

/// Reads any usual name, with or without `linux/` before it.
pub fn parse(text: &str) -> Result<String, UnknownPlatform> {
    let text = text.trim().to_lowercase();
    let name = text.trim_start_matches("linux/");
    let found = ALL.iter().find(|(platform, aliases)| *platform == name || aliases.contains(&name));
    found.map(|(platform, _)| (*platform).to_owned()).ok_or_else(|| UnknownPlatform { name: text.clone() })
}

/// Returns the platform of a processor. An unknown processor keeps its name.
pub fn of_processor(processor: &str) -> String {
    parse(processor).unwrap_or_else(|_| processor.to_owned())
}

/// Returns the platform that an image's two fields name. An image that needs more than the first processors of its kind
/// keeps its variant.
pub fn of_image(architecture: &str, variant: Option<&str>) -> String {
    match variant.filter(|variant| !variant.is_empty()) {
        Some(variant) => of_processor(&format!("{architecture}/{variant}")),
        None => of_processor(architecture),
    }
}

/// Returns this machine's platform. A 32-bit system may run on a 64-bit kernel, as on many a Raspberry Pi.
pub fn own() -> String {
    let of_kernel = of_processor(&rustix::system::uname().machine().to_string_lossy());
    match of_kernel.as_str() {
        "amd64" | "arm64" if cfg!(target_pointer_width = "32") => of_processor(std::env::consts::ARCH),
        _ => of_kernel,
    }
}

/// Returns the platforms whose programs run on `platform`, the best first.
pub fn runnable_on(platform: &str) -> Vec<&str> {
    if platform == "arm/v7" { vec![platform, "arm/v6"] } else { vec![platform] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_names_of_a_platform_are_one() {
        for name in ["arm64", "aarch64", " Linux/ARM64/v8"] {
            assert_eq!(parse(name).as_deref(), Ok("arm64"));
        }
        assert_eq!(of_processor("armv7l"), "arm/v7");
        assert!(parse("windows/amd64").unwrap_err().to_string().contains("amd64, arm64"));
    }
}
