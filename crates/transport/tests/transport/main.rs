//! Tests of the encodings between peers, and of transports that talk to each other.

mod captured;
mod codec;
mod exchange;
