//! Tests of the verification of certificate chains, against Go's verdicts and with hostile certificates.

mod go;
mod hostile;
