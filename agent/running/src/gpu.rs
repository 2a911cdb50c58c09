//! The memory and temperature of this machine's GPUs, from `nvidia-smi` and from the files of AMD's driver.

use std::path::Path;
use std::time::Duration;

use tokio::process::Command;

use crate::directory::readable_entries;
use crate::service::tool::{self, ToolError};

const TIMEOUT: Duration = Duration::from_secs(10);
const NVIDIA_TOOL: &str = "nvidia-smi";
const DRM: &str = "/sys/class/drm";
/// Firmware sets little memory aside for integrated graphics. They take the rest from the machine's, through the GTT.
const SET_ASIDE_BYTES_MAX: u64 = 4 << 30;
/// A card has a GTT too, of half the machine's memory, so only one this many times its own memory is a sign.
const GTT_FACTOR_MIN: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gpu {
    /// The used and the total memory, in bytes. A GPU that shares the machine's memory has none.
    pub memory: Option<(u64, u64)>,
    pub millidegrees: Option<u64>,
}

#[derive(Debug, Default)]
struct Found {
    cards: Vec<Gpu>,
    integrated: Vec<Gpu>,
}

impl Found {
    /// Servers prefer a card. Beside one, integrated graphics would add memory that no model uses.
    fn usable(self) -> Vec<Gpu> {
        if self.cards.is_empty() { self.integrated } else { self.cards }
    }
}

/// Returns whether this machine may have a GPU, as far as that shows without running a program.
pub fn may_exist() -> bool {
    tool::find(NVIDIA_TOOL).is_some() || !read_amd(Path::new(DRM)).usable().is_empty()
}

/// Measures all GPUs. A failure of `nvidia-smi` is an error only if there is no GPU of AMD.
pub async fn all() -> Result<Vec<Gpu>, ToolError> {
    let mut found = read_amd(Path::new(DRM));
    if let Some(program) = tool::find(NVIDIA_TOOL) {
        let query = ["--query-gpu=memory.used,memory.total,temperature.gpu", "--format=csv,noheader,nounits"];
        match tool::output(Command::new(program).args(query), TIMEOUT).await {
            Ok(text) => found.cards.extend(parse_nvidia(&text)),
            Err(why) if found.cards.is_empty() && found.integrated.is_empty() => return Err(why),
            Err(_) => {}
        }
    }
    Ok(found.usable())
}

/// Parses the output of `nvidia-smi`: a line for each GPU, with its used and total MiB and its temperature.
fn parse_nvidia(text: &str) -> impl Iterator<Item = Gpu> {
    text.lines().filter_map(|line| {
        // What a GPU does not report is "[N/A]".
        let fields: Vec<Option<u32>> = line.split(',').map(|field| field.trim().parse().ok()).collect();
        let [used, total, degrees] = <[_; 3]>::try_from(fields).ok()?.map(|field| field.map(u64::from));
        let memory = used.zip(total).map(|(used, total)| (used << 20, total << 20));
        Some(Gpu { memory, millidegrees: degrees.map(|degrees| degrees * 1000) })
    })
}

fn read_amd(drm: &Path) -> Found {
    let mut found = Found::default();
    for card in readable_entries(drm).filter(|entry| entry.file_name().to_str().is_some_and(is_card)) {
        let device = card.path().join("device");
        let Some((used, total)) = read_pool(&device, "vram") else { continue };
        let mut sensors = readable_entries(device.join("hwmon"));
        let millidegrees = sensors.find_map(|sensor| read_number(&sensor.path().join("temp1_input")));
        match read_pool(&device, "gtt") {
            Some((shared_used, shared_total)) if is_integrated(&device, total, shared_total) => {
                let memory = Some((used.saturating_add(shared_used), total.saturating_add(shared_total)));
                found.integrated.push(Gpu { memory, millidegrees });
            }
            _ => found.cards.push(Gpu { memory: Some((used, total)), millidegrees }),
        }
    }
    found
}

/// Accepts names like `card0`. Connectors, like `card0-DP-1`, and render nodes are the same device again.
fn is_card(name: &str) -> bool {
    name.strip_prefix("card").is_some_and(|rest| rest.parse::<u32>().is_ok())
}

/// Returns the used and the total bytes of one kind of memory.
fn read_pool(device: &Path, kind: &str) -> Option<(u64, u64)> {
    let used = read_number(&device.join(format!("mem_info_{kind}_used")))?;
    let total = read_number(&device.join(format!("mem_info_{kind}_total")))?;
    Some((used, total))
}

/// The driver does not say so outright. But only a card has a board, or a maker of its memory chips.
fn is_integrated(device: &Path, own_bytes: u64, shared_bytes: u64) -> bool {
    let maker = std::fs::read_to_string(device.join("mem_info_vram_vendor"));
    if maker.is_ok_and(|maker| maker.trim() != "unknown") || device.join("board_info").exists() {
        return false;
    }
    own_bytes <= SET_ASIDE_BYTES_MAX && shared_bytes / GTT_FACTOR_MIN >= own_bytes
}

fn read_number(file: &Path) -> Option<u64> {
    std::fs::read_to_string(file).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gpu_counts_even_if_it_reports_nothing() {
        for absent in ["N/A", "[N/A]", "[Not Supported]", "[Insufficient Permissions]", "[Unknown Error]"] {
            let found: Vec<_> = parse_nvidia(&format!("{absent}, {absent}, {absent}\n")).collect();
            assert_eq!(found, [Gpu { memory: None, millidegrees: None }]);
        }
    }

    #[test]
    fn both_makers_are_read() {
        let found: Vec<_> =
            parse_nvidia("1024, 24564, 61\r\n[N/A], [N/A], 40\nNo devices were found\n").collect();
        let first = Gpu { memory: Some((1 << 30, 24_564 << 20)), millidegrees: Some(61_000) };
        assert_eq!(found, [first, Gpu { memory: None, millidegrees: Some(40_000) }]);

        let drm = tempfile::tempdir().unwrap();
        for card in ["card1", "card1-DP-1", "renderD128"] {
            let device = drm.path().join(card).join("device");
            std::fs::create_dir_all(device.join("hwmon/hwmon3")).unwrap();
            for (name, text) in [
                ("mem_info_vram_used", "5\n"),
                ("mem_info_vram_total", "9\n"),
                ("hwmon/hwmon3/temp1_input", "48000\n"),
            ] {
                std::fs::write(device.join(name), text).unwrap();
            }
        }
        assert_eq!(read_amd(drm.path()).usable(), [Gpu { memory: Some((5, 9)), millidegrees: Some(48_000) }]);
    }

    #[test]
    fn integrated_graphics_count_with_the_memory_that_they_share_unless_there_is_a_card() {
        let drm = tempfile::tempdir().unwrap();
        let add = |card: &str, own_bytes: u64, maker: &str| {
            let device = drm.path().join(card).join("device");
            std::fs::create_dir_all(&device).unwrap();
            for (name, bytes) in
                [("vram_used", 1), ("vram_total", own_bytes), ("gtt_used", 2), ("gtt_total", 32 << 30)]
            {
                std::fs::write(device.join(format!("mem_info_{name}")), bytes.to_string()).unwrap();
            }
            std::fs::write(device.join("mem_info_vram_vendor"), maker).unwrap();
            read_amd(drm.path()).usable().iter().map(|gpu| gpu.memory.unwrap()).collect::<Vec<_>>()
        };
        assert_eq!(add("card0", 512 << 20, "unknown\n"), [(3, (32 << 30) + (512 << 20))]);
        assert_eq!(add("card1", 4 << 30, "samsung\n"), [(1, 4 << 30)]);
        assert_eq!(add("card1", 8 << 30, "unknown\n"), [(1, 8 << 30)]);
    }
}
