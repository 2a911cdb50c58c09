//! A page table for span lookups. Targets alternate between code, constants and variables, so trying spans in turn is
//! slower.

use super::layout::MappedRange;

const PAGE_SHIFT: u32 = 12;
/// Later pages are not indexed; callers fall back to a search.
const PAGES_MAX: u64 = 1 << 17;
/// Marks a page without a span.
const NONE: u8 = u8::MAX;

/// Finds a candidate span for a position or an address.
pub(super) struct PageIndex {
    spans: Vec<MappedRange>,
    first: u64,
    span_indexes: Vec<u8>,
}

impl PageIndex {
    /// `start` selects the key: a span's position or its address.
    pub(super) fn new(spans: &[MappedRange], start: impl Fn(&MappedRange) -> u64) -> Self {
        let spans: Vec<_> = spans.iter().take(NONE.into()).copied().collect();
        let first = spans.iter().map(|span| start(span) >> PAGE_SHIFT).min().unwrap_or(0);
        let mut pages = Self { spans: Vec::new(), first, span_indexes: Vec::new() };
        for (number, span) in (0..NONE).zip(&spans) {
            let end = start(span).saturating_add(u64::from(span.bytes).max(1) - 1);
            let end = (end >> PAGE_SHIFT).saturating_sub(first).min(PAGES_MAX - 1);
            for page in (start(span) >> PAGE_SHIFT) - first..=end {
                let page = usize::try_from(page).unwrap_or(usize::MAX);
                if pages.span_indexes.len() <= page {
                    pages.span_indexes.resize(page + 1, NONE);
                }
                if let Some(known) = pages.span_indexes.get_mut(page) {
                    *known = number;
                }
            }
        }
        pages.spans = spans;
        pages
    }

    /// A span on the same page as `at`. The caller must check that it contains `at`.
    #[inline]
    pub(super) fn get(&self, at: u64) -> Option<&MappedRange> {
        let page = (at >> PAGE_SHIFT).wrapping_sub(self.first);
        let number = *self.span_indexes.get(usize::try_from(page).ok()?)?;
        self.spans.get(usize::from(number))
    }
}
