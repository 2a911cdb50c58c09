//! Tests confined programs, packages and container images, under real keepers.

mod confinement;
mod fixture;
mod images;
mod packages;
