//! The output that waits for a commit.

mod gate;

pub(crate) use gate::Gate;
