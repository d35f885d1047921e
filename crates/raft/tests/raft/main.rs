//! Tests of the library through its public API: scripts, random schedules, bad input and the
//! encodings.

mod bad_input;
mod codec;
mod example;
mod fuzz;
mod hostile;
mod membership;
mod own_scripts;
mod random_schedules;
mod regressions;
mod scripts;
mod text;
mod trace;
