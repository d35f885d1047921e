//! Tests of the verification of certificate chains, against Go's results and with hostile
//! certificates.

mod go;
mod hostile;
