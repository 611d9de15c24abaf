//! Filters of subjects, and indexes that find subjects, filters and streams.

mod filter;
mod order;
mod prefixes;

pub(crate) use filter::{Filter, FilterIndex};
pub(crate) use order::NameOrder;
pub(crate) use prefixes::Prefixes;
