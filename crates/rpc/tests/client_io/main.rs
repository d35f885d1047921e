//! Tests of the RPC layer with real state and real sockets. The member behind it has a counter
//! instead of consensus.

mod access;
mod admission;
mod answers;
mod auth;
mod client;
mod deadlines;
mod endpoints;
mod fair_shares;
mod gated_store;
mod gateway;
mod health;
mod hostile;
mod hot_spots;
mod http_fair_shares;
mod keep_alives;
mod large_writes;
mod leaderless;
mod limits;
mod lock_retries;
mod locks;
mod member;
mod members;
mod odd_requests;
mod pings;
mod quota;
mod range_memory;
mod reflection;
mod streams;
mod unary;
mod watch_order;
