//! Macros that compile only while a type has the shape that they state.

/// Builds a struct with a complete literal, from values of these types.
macro_rules! fields {
    ($($path:ident)::+ { $($field:ident: $type:ty),* $(,)? }) => {
        const _: () = {
            let _ = |$($field: $type),*| $($path)::+ { $($field),* };
        };
    };
}

/// Matches an enum without a wildcard, and builds each variant from values of these types.
macro_rules! variants {
    ($name:ty {
        $($variant:ident $(($($tuple:tt)*))? $({ $($fields:tt)* })?),* $(,)?
    }) => {
        const _: () = {
            type Enum = $name;
            let _ = |value: Enum| match value {
                $(Enum::$variant { .. } => {})*
            };
            $(variant!(Enum::$variant $(($($tuple)*))? $({ $($fields)* })?);)*
        };
    };
}

/// Builds one variant.
macro_rules! variant {
    ($name:ident::$variant:ident) => {
        let _: $name = $name::$variant;
    };
    ($name:ident::$variant:ident($($type:ty),*)) => {
        let _: fn($($type),*) -> $name = $name::$variant;
    };
    ($name:ident::$variant:ident { $($field:ident: $type:ty),* }) => {
        let _ = |$($field: $type),*| $name::$variant { $($field),* };
    };
}

/// Takes each method of a type as a function with this signature.
macro_rules! methods {
    ($name:ty { $($method:ident: $signature:ty;)* }) => {
        const _: () = {
            trait Signatures {
                fn check();
            }
            impl Signatures for $name {
                fn check() {
                    $(let _: $signature = Self::$method;)*
                }
            }
            let _ = <$name as Signatures>::check;
        };
    };
}

/// Accepts types that threads can share.
macro_rules! shared {
    ($($name:ty),* $(,)?) => {
        const _: () = {
            const fn is_shared<T: Send + Sync + std::fmt::Debug + 'static>() {}
            $(is_shared::<$name>();)*
        };
    };
}
