//! The streams and groups that run on this server. Whoever decides about them is above this module.

pub(crate) mod first_turn;
mod groups;
mod local;
mod logs;
mod shared_writer;
mod table;
mod worker;

pub(crate) use self::groups::Groups;
pub(crate) use self::local::{LOADING_MAX, Local};
pub(crate) use self::shared_writer::SharedWriter;
pub(crate) use self::table::{Tasks, consumer_infos};
pub(crate) use self::worker::{Driver, Worker};
