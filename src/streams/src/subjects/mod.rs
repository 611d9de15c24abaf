//! Filters of subjects, and indexes that find filters and streams by their subjects.

mod filter;
mod prefixes;

pub(crate) use filter::{Filter, FilterIndex};
pub(crate) use prefixes::Prefixes;
