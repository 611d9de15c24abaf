//! Writes pending data to the sockets.

mod deadline;
mod flush;
mod holds;

pub(crate) use deadline::check_write_deadline;
pub(crate) use flush::{
    flush, flush_dirty, flush_large, flush_log, flush_urgent, resume_publishers,
};
pub(crate) use holds::{check_holds, confirm_input, note_receipt, slow_down};
