//! The stages of a request. Each runs inside a function of its own, by whose name callgrind turns
//! counting on and off.

use std::hint::black_box;

/// The work of one thread of a real member.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stage {
    ClientIo,
    Consensus,
    Log,
    /// Includes the commit to the database file.
    Apply,
}

/// Calls a stage's work, counted or not.
pub(crate) type Runner = fn(Stage, &mut dyn FnMut());

impl Stage {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::ClientIo => "front-door",
            Self::Consensus => "consensus",
            Self::Log => "log",
            Self::Apply => "apply",
        }
    }

    /// The name of the function inside which the stage is counted.
    pub(crate) fn function(self) -> &'static str {
        match self {
            Self::ClientIo => "cost::stage::front_door",
            Self::Consensus => "cost::stage::consensus",
            Self::Log => "cost::stage::log",
            Self::Apply => "cost::stage::apply",
        }
    }
}

/// The [`Runner`] for the start of the member.
pub(crate) fn uncounted(_: Stage, work: &mut dyn FnMut()) {
    work();
}

/// The [`Runner`] for the load.
pub(crate) fn counted(stage: Stage, work: &mut dyn FnMut()) {
    match stage {
        Stage::ClientIo => front_door(work),
        Stage::Consensus => consensus(work),
        Stage::Log => log(work),
        Stage::Apply => apply(work),
    }
}

macro_rules! stage_functions {
    ($($name:ident),*) => {$(
        #[inline(never)]
        fn $name(work: &mut dyn FnMut()) {
            work();
            // Without this, the compiler would merge the functions, and leave them before the work
            // is done.
            black_box(stringify!($name));
        }
    )*};
}

stage_functions!(front_door, consensus, log, apply);
