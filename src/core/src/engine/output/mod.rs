//! Writes pending data to the sockets.

mod deadline;
mod flush;
mod holds;
mod receipts;
mod senders;
mod slow_leaves;
mod slow_streams;

pub(crate) use deadline::check_write_deadline;
pub(crate) use flush::{
    flush, flush_dirty, flush_large, flush_log, flush_urgent, resume_publishers,
};
pub(crate) use holds::{check_holds, handle_lag_notice, slow_down};
pub(crate) use receipts::{
    confirm_input, mark_backlog, mark_writes, note_receipt, send_mark, take_mark,
};
pub(crate) use slow_leaves::{name_slow_subject, note_slow_subject};
pub(crate) use slow_streams::{announce_hold, count_for_link, hold_for_link};
