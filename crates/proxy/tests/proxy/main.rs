//! The proxies between real clients and a real member, all in this process.

mod calls;
mod distance;
mod gateway;
mod limits;
mod partitions;
mod protocol;
mod refusals;
mod security;
mod support;
mod turns;
mod watches;
