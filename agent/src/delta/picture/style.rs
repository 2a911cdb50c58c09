//! The picture's CSS, for light and dark themes.

use groundswell_delta::inspect::Origin;

/// Stream colours, distinct in both themes and with most kinds of colour blindness.
const STREAMS: [&str; 12] = [
    "#4e79a7", "#e69f00", "#3a9d7c", "#d1605e", "#59a9d4", "#b07aa1", "#8f7f3a", "#c46f9b", "#6b8e23",
    "#8c6d5a", "#5f6fb5", "#8d99a6",
];

pub(super) const STREAM_COLOURS: usize = STREAMS.len();

/// The CSS class, also used as a JSON key.
pub(in crate::delta) fn class_of(origin: Origin) -> &'static str {
    match origin {
        Origin::Copied => "copied",
        Origin::Moved => "moved",
        Origin::Predicted => "predicted",
        Origin::Corrected => "corrected",
        Origin::Literal => "literal",
    }
}

pub(in crate::delta) fn label_of(origin: Origin) -> &'static str {
    match origin {
        Origin::Copied => "copied in order",
        Origin::Moved => "copied from elsewhere",
        Origin::Predicted => "references, predicted",
        Origin::Corrected => "corrected",
        Origin::Literal => "new bytes",
    }
}

pub(super) fn stream_class(number: usize) -> String {
    format!("stream{}", number.min(STREAM_COLOURS - 1))
}

pub(super) fn style_sheet() -> String {
    let mut sheet = String::from(
        ".copied{fill:#c9d3dd}.moved{fill:#7fa8d9}.predicted{fill:#3a9d7c}.corrected{fill:#e69f00}\
         .literal{fill:#cf4a4a}.opened{fill:#8a5fc7}",
    );
    for (number, colour) in STREAMS.iter().enumerate() {
        sheet.push_str(&format!(".stream{number}{{fill:{colour}}}"));
    }
    sheet.push_str(
        "@media (prefers-color-scheme: dark){.copied{fill:#4a5866}.moved{fill:#5b8fcf}\
         .predicted{fill:#46b892}.corrected{fill:#f2b134}.literal{fill:#e46363}.opened{fill:#a783e0}}",
    );
    sheet
}
