//! The types of settings. Each says which strings are valid, and which Rust value a string becomes.

use std::marker::PhantomData;
use std::time;

use crate::Kind;

/// The type of a setting.
pub trait Type {
    /// The type of the value.
    type Value;
    /// The strings that are valid.
    const KIND: Kind;

    /// Converts a string; `None` if it is not valid.
    fn read(text: &str) -> Option<Self::Value>;
}

/// `true` or `false`, in any of Go's spellings.
#[derive(Debug)]
pub struct Bool;

impl Type for Bool {
    type Value = bool;
    const KIND: Kind = Kind::Bool;

    fn read(text: &str) -> Option<bool> {
        gotext::parse_bool(text).ok()
    }
}

/// A signed 64-bit integer, converted to `N` with saturation.
#[derive(Debug)]
pub struct Int<N>(PhantomData<N>);

impl<N: Number> Type for Int<N> {
    type Value = N;
    const KIND: Kind = Kind::Int;

    fn read(text: &str) -> Option<N> {
        gotext::parse_int(text, 0).ok().map(|number| N::nearest(number.into()))
    }
}

/// An unsigned 64-bit integer, converted to `N` with saturation.
#[derive(Debug)]
pub struct Uint<N>(PhantomData<N>);

impl<N: Number> Type for Uint<N> {
    type Value = N;
    const KIND: Kind = Kind::Uint;

    fn read(text: &str) -> Option<N> {
        gotext::parse_uint(text, 0).ok().map(|number| N::nearest(number.into()))
    }
}

/// An unsigned number that is rejected if it has more than 32 bits.
#[derive(Debug)]
pub struct Uint32;

impl Type for Uint32 {
    type Value = u32;
    const KIND: Kind = Kind::Uint32;

    fn read(text: &str) -> Option<u32> {
        Uint::<u64>::read(text)?.try_into().ok()
    }
}

/// A duration in Go's form. A negative one becomes zero.
#[derive(Debug)]
pub struct Duration;

impl Type for Duration {
    type Value = time::Duration;
    const KIND: Kind = Kind::Duration;

    fn read(text: &str) -> Option<time::Duration> {
        let nanos = gotext::parse_duration(text).ok()?;
        Some(time::Duration::from_nanos(u64::nearest(nanos.into())))
    }
}

/// A duration that is written as a number of seconds.
#[derive(Debug)]
pub struct Seconds;

impl Type for Seconds {
    type Value = time::Duration;
    const KIND: Kind = Kind::Uint;

    fn read(text: &str) -> Option<time::Duration> {
        Uint::<u64>::read(text).map(time::Duration::from_secs)
    }
}

/// Any string, as a `String` or a path.
#[derive(Debug)]
pub struct Text<S = String>(PhantomData<S>);

impl<S: From<String>> Type for Text<S> {
    type Value = S;
    const KIND: Kind = Kind::Text;

    fn read(text: &str) -> Option<S> {
        Some(text.to_owned().into())
    }
}

/// Like [`Text`], but an empty string becomes `None`.
#[derive(Debug)]
pub struct Optional<S = String>(PhantomData<S>);

impl<S: From<String>> Type for Optional<S> {
    type Value = Option<S>;
    const KIND: Kind = Kind::Text;

    fn read(text: &str) -> Option<Option<S>> {
        Some(if text.is_empty() { None } else { Some(text.to_owned().into()) })
    }
}

/// Comma-separated strings. They are trimmed, and empty ones are left out.
#[derive(Debug)]
pub struct List;

impl Type for List {
    type Value = Vec<String>;
    const KIND: Kind = Kind::List;

    fn read(text: &str) -> Option<Vec<String>> {
        let items = text.split(',').map(str::trim);
        Some(items.filter(|item| !item.is_empty()).map(str::to_owned).collect())
    }
}

/// A [`List`] of the names that certificates may have.
#[derive(Debug)]
pub struct Names;

impl Type for Names {
    type Value = Vec<String>;
    const KIND: Kind = Kind::Names;

    fn read(text: &str) -> Option<Vec<String>> {
        List::read(text)
    }
}

/// Comma-separated URLs. They stay a string here, because the type of URLs belongs to a higher
/// crate.
#[derive(Debug)]
pub struct Urls;

impl Type for Urls {
    type Value = String;
    const KIND: Kind = Kind::Urls;

    fn read(text: &str) -> Option<String> {
        Some(text.to_owned())
    }
}

/// A Rust type for the value of an [`Int`] or a [`Uint`].
pub trait Number {
    /// Converts `number` with saturation.
    fn nearest(number: i128) -> Self;
}

macro_rules! numbers {
    ($($number:ty),*) => { $(impl Number for $number {
        fn nearest(number: i128) -> Self {
            Self::try_from(number).unwrap_or(if number < 0 { Self::MIN } else { Self::MAX })
        }
    })* };
}

numbers!(u32, u64, i64, usize);
