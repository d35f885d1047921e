//! Tests of the client against members in the same process.

mod accessors;
mod cancellation;
mod concurrency;
mod connect_errors;
mod examples;
mod failover;
mod http;
mod kv;
mod layers;
mod lease;
mod leasing;
mod limits;
mod listener;
mod mock_auth_server;
mod model;
mod operator;
mod ownership;
mod security;
mod streams;
mod support;
mod users;
mod watch;
