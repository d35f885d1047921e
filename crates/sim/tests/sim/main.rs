//! Short runs of each kind of simulation.

mod crash;
mod healing;
mod mistakes;
mod seeds;
mod space;
mod standby;
