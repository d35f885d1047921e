//! Tests of the RPC layer with real state and real sockets. The member behind it has a counter
//! instead of consensus.

mod access;
mod admission;
mod client;
mod deadlines;
mod gateway;
mod health;
mod hostile;
mod hot_spots;
mod http_shares;
mod leaderless;
mod limits;
mod locks;
mod logins;
mod member;
mod members;
mod pages;
mod pings;
mod quota;
mod range_memory;
mod reflection;
mod renewals;
mod shares;
mod streams;
mod unary;
