//! Makes and applies windows: the ranges in which two files are compared, and of which every body but a whole file
//! consists.
//!
//! A window holds approximate matches (regions), corrections within them (differences) and unmatched bytes (literals).
//! This module knows no file format. A format brings a [`FieldPredictor`], and transformed files.

mod applier;
mod control;
mod differences;
mod header;
mod inspector;
mod make;
mod old;
mod output;
mod predict;
mod prices;
mod primer;
mod regions;
mod walk;

pub(crate) use applier::{BodyApplier, WindowApplier};
pub(crate) use header::WindowHeader;
pub(crate) use inspector::Inspector;
pub(crate) use make::{BodyWriter, WORK_ALL};
pub(crate) use predict::{FieldPredictor, Predictors, Rebuilder, WindowRanges};
pub(crate) use regions::{WindowMatches, WindowPair};
