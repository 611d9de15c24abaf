//! The JWTs of NATS. All checks are pure functions: the caller passes in the time and the keys.
//!
//! - `token` verifies and signs a JWT of any type, and `fields` reads its JSON. `version_1`
//!   converts older claims.
//! - `user` reads the claims of a user. `restrictions` checks from where and when it may connect.
//!   Neither decides whether the issuer is trusted.
//! - `answer` decides that for the answer of an auth service.
//! - `operator` has the trusted keys. `account` reads the JWTs that they sign, and `sharing` the
//!   exports, imports and activation tokens in these.
//! - `login` checks a user against its account, and `template` fills in the subjects of a scope.
//! - `denial` says which check has failed.

mod account;
mod answer;
mod denial;
mod fields;
mod flaws;
mod login;
mod operator;
mod restrictions;
mod sharing;
mod template;
mod token;
mod user;
mod version_1;

pub use account::{AccountJwt, Outline};
pub use answer::Admission;
pub(super) use answer::{Expected, admission, check_answer};
pub use denial::Denial;
pub use login::{Applicant, check_sentinel};
pub(super) use login::{check_again, public_name};
pub use operator::{Operator, Trust};
pub use restrictions::Circumstances;
pub(super) use token::{HEADER, sign};
pub use token::{TOKEN_BYTES_MAX, encode, hash_of, unverified_claims};
