//! The JWTs of NATS. All checks are pure functions: the caller passes in the time and the keys.
//!
//! - `token` verifies and signs a JWT of any type, and `fields` reads its JSON.
//! - `user` reads the claims of a user. `restrictions` checks from where and when it may connect.
//!   Neither decides whether the issuer is trusted.
//! - `answer` decides that for the answer of an auth service.
//! - `denial` says which check has failed.

mod answer;
mod denial;
mod fields;
mod restrictions;
mod token;
mod user;

pub use answer::Admission;
pub(super) use answer::{Expected, check_answer};
pub use denial::Denial;
pub use restrictions::Circumstances;
pub use token::encode;
#[cfg(any(test, feature = "fuzzing"))]
pub(super) use token::{HEADER, sign};
