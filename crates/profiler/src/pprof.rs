//! The part of pprof's `profile.proto` that a CPU profile needs. Each text is a position in
//! [`Profile::string_table`], and each ID is above 0.

use std::io::{self, Read as _};

use flate2::Compression;
use flate2::read::{GzDecoder, GzEncoder};
use prost::Message;

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Profile {
    #[prost(message, repeated, tag = "1")]
    pub sample_type: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    pub sample: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    pub mapping: Vec<Mapping>,
    #[prost(message, repeated, tag = "4")]
    pub location: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    pub function: Vec<Function>,
    /// The first one is empty.
    #[prost(string, repeated, tag = "6")]
    pub string_table: Vec<String>,
    #[prost(uint64, tag = "9")]
    pub time_nanos: u64,
    #[prost(uint64, tag = "10")]
    pub duration_nanos: u64,
    #[prost(message, optional, tag = "11")]
    pub period_type: Option<ValueType>,
    #[prost(uint64, tag = "12")]
    pub period: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ValueType {
    #[prost(uint64, tag = "1")]
    pub kind: u64,
    #[prost(uint64, tag = "2")]
    pub unit: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Sample {
    /// The innermost comes first.
    #[prost(uint64, repeated, tag = "1")]
    pub location_id: Vec<u64>,
    /// One for each [`Profile::sample_type`].
    #[prost(uint64, repeated, tag = "2")]
    pub value: Vec<u64>,
    #[prost(message, repeated, tag = "3")]
    pub label: Vec<Label>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Label {
    #[prost(uint64, tag = "1")]
    pub key: u64,
    #[prost(uint64, tag = "2")]
    pub text: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Mapping {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub memory_start: u64,
    #[prost(uint64, tag = "3")]
    pub memory_limit: u64,
    #[prost(uint64, tag = "4")]
    pub file_offset: u64,
    #[prost(uint64, tag = "5")]
    pub filename: u64,
    /// Keeps pprof from looking for the file.
    #[prost(bool, tag = "7")]
    pub has_functions: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Location {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub mapping_id: u64,
    #[prost(uint64, tag = "3")]
    pub address: u64,
    #[prost(message, repeated, tag = "4")]
    pub line: Vec<Line>,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Line {
    #[prost(uint64, tag = "1")]
    pub function_id: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Function {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub name: u64,
    /// The mangled name. Without it, pprof would shorten `name` as if it were from C++.
    #[prost(uint64, tag = "3")]
    pub system_name: u64,
}

impl Profile {
    pub(crate) fn to_gzip(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        GzEncoder::new(&self.encode_to_vec()[..], Compression::fast())
            .read_to_end(&mut bytes)
            .expect("memory can be read");
        bytes
    }

    /// Reads a profile, for tests.
    ///
    /// # Errors
    /// If the bytes are not a gzipped profile.
    pub fn from_gzip(gzip: &[u8]) -> io::Result<Self> {
        let mut bytes = Vec::new();
        GzDecoder::new(gzip).read_to_end(&mut bytes)?;
        Ok(Self::decode(&bytes[..])?)
    }

    /// The names of a sample's functions, the innermost first.
    ///
    /// # Panics
    /// Unless each ID is one more than its position, as in the profiles of this crate.
    #[must_use]
    pub fn function_names(&self, sample: &Sample) -> Vec<&str> {
        let lines = sample.location_id.iter().flat_map(|&id| &self.location[id as usize - 1].line);
        let functions = lines.map(|line| self.function[line.function_id as usize - 1]);
        functions.map(|function| self.string_table[function.name as usize].as_str()).collect()
    }
}
