//! The proxies between real clients and a real member, all in this process.

mod calls;
mod fairness;
mod gateway;
mod latency;
mod leasing;
mod limits;
mod partitions;
mod protocol;
mod rejections;
mod security;
mod support;
mod watches;
