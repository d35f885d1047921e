//! etcd's authentication and RBAC: users, roles, permissions, and this member's auth tokens.
//!
//! Committed entries change a [`Store`], which the applier owns. A [`Reader`] checks permissions on
//! any thread. The RPC layer owns the member's [`Tokens`]. Passwords are compared elsewhere, and
//! the crate reads no clock and draws no random numbers.
//!
//! ```text
//! entry --Store::apply--> records of auth, authUsers, authRoles
//!                         Reader: one revision of users and roles, with the keys of each role
//!                         TokenChange --> Tokens of this member
//! ```

mod auth_state;
mod change;
mod grant;
mod identity;
mod interval_tree;
mod intervals;
mod log_message;
mod permission_order;
mod reader;
mod request;
mod role;
mod shared_map;
mod store;
mod token;
mod tokens;

// etcdutl needs this crate, which is also a cdylib, and so changes how Cargo compiles `typenum` for
// LTO. Unless every program depends on it, all crates above bcrypt are compiled twice.
use crc_fast as _;

pub use auth_state::ROOT;
pub use change::Answer;
pub use grant::GrantPlan;
pub use identity::{Access, Identity};
pub use log_message::LogMessage;
pub use reader::{Checks, Reader};
pub use request::NAME_BYTES_MAX;
pub use store::{RestoreError, Store};
pub use token::Token;
pub use tokens::{TokenChange, Tokens};
