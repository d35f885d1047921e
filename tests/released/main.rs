//! Programs that were written for earlier releases. If a change breaks one of them, it breaks the
//! programs of users.
//!
//! The files in `frozen` never change; `cargo xtask tidy` has their checksums. Each runs something
//! real, and states the types of fields, variants and parameters, also of types from crates that
//! are not public. `cargo xtask semver` sees none of these.

#![allow(deprecated, reason = "the programs use the names of their time")]
#![allow(
    unused_qualifications,
    clippy::all,
    clippy::use_self,
    reason = "frozen files cannot follow new lints"
)]

mod support;

mod frozen {
    #[macro_use]
    mod shapes;

    mod first {
        mod client;
        mod env;
    }

    mod second {
        mod client;
        mod platform;
        mod raft;
        mod raft_node;
        mod server;
        mod transport;
        mod wal;
    }

    mod third {
        mod client;
        mod platform;
        mod raft;
        mod server;
        mod tls;
        mod transport;
        mod wal;
    }

    mod fourth {
        mod client;
        mod platform;
        mod server;
        mod tls;
        mod transport;
    }

    mod fifth {
        mod client;
        mod platform;
        mod server;
        mod tls;
        mod transport;
        mod wal;
    }

    mod sixth {
        mod client;
        mod platform;
        mod server;
        mod tls;
        mod transport;
        mod wal;
    }
}
