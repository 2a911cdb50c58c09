//! What all SVG pictures share. They work in light and dark themes, and use no scripts, fonts or external resources.

pub mod canvas;
pub mod text;

/// The width of every picture. The height depends on the content.
pub const WIDTH: u32 = 960;
pub const MARGIN: u32 = 32;
/// The width between the margins.
pub const INNER: u32 = WIDTH - 2 * MARGIN;

const STYLE: &str = "\
    text{font-family:system-ui,-apple-system,'Segoe UI',Roboto,'Noto Sans',sans-serif;font-size:13px;fill:#1d2329}\
    .title{font-size:22px;font-weight:600}.section{font-size:15px;font-weight:600}\
    .faint{fill:#5b6670}.end{text-anchor:end}\
    .ground{fill:#fff}.line{stroke:#d5dbe1;stroke-width:1}.track{fill:#eef1f4}\
    @media (prefers-color-scheme: dark){text{fill:#e6eaee}.faint{fill:#9aa6b2}.ground{fill:#12161b}\
    .line{stroke:#2d353e}.track{fill:#1e252c}}";
