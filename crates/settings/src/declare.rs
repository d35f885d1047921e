//! The macro that turns the rows of the table into items.

/// Generates from the rows: a [`Setting`](crate::Setting) for each, the list `DECLARED`, the struct
/// `ExtraSettings`, and the macro `with_config_fields`. The table describes their form.
macro_rules! declare {
    ($($heading:literal {$(
        $(#[doc = $help:literal])+
        $item:ident: $type:ty = flag($name:literal, $default:expr) $(.$option:ident($($argument:expr),*))* =>
            $(config($field:ident))?
            $(tls($side:ident.$tls_field:ident))?
            $(derived($($($derived:ident).+),+))?
            $(extra($getter:ident, $setter:ident))?
            $(program($part:ident))?
            $(nowhere($reason:expr))?;
    )*})*) => {
        $($(
            #[doc = concat!("The setting `", $name, "`.")]
            pub static $item: $crate::Setting<$type> = $crate::Setting {
                declaration: $crate::Declaration::new(
                    $heading,
                    $name,
                    <$type as $crate::types::Type>::KIND,
                    $default,
                    concat!($($help),+).trim_ascii_start(),
                    // This compiles only if the row has exactly one destination.
                    $($crate::Destination::Config(stringify!($field)))?
                    $($crate::Destination::Config(stringify!($side.$tls_field)))?
                    $($crate::Destination::Derived(stringify!($($($derived).+),+)))?
                    $($crate::Destination::Extra(stringify!($getter)))?
                    $($crate::Destination::Program(stringify!($part)))?
                    $($crate::Destination::Nowhere($reason))?
                )$(.$option($($argument),*))*,
                value_type: std::marker::PhantomData,
            };
        )*)*

        pub(crate) static DECLARED: &[&$crate::Declaration] = &[$($(&$item.declaration,)*)*];

        /// The settings that `Config` has no field for, as a builder. The defaults are those of the
        /// binary `etcd`.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct ExtraSettings {
            $($($($getter: <$type as $crate::types::Type>::Value,)?)*)*
        }

        impl ExtraSettings {
            $($($(
                #[doc = concat!("The value of `--", $name, "`.")]
                #[must_use]
                pub fn $getter(&self) -> <$type as $crate::types::Type>::Value {
                    Clone::clone(&self.$getter)
                }

                #[doc = concat!("Sets `--", $name, "`.")]
                #[must_use]
                pub fn $setter(mut self, value: <$type as $crate::types::Type>::Value) -> Self {
                    self.$getter = value;
                    self
                }
            )?)*)*

            /// The settings with these values.
            #[doc(hidden)]
            #[must_use]
            pub fn from_values(values: &$crate::Values) -> Self {
                Self { $($($($getter: values.get(&$item),)?)*)* }
            }

            /// Takes the settings that can change at runtime from `requested`.
            #[doc(hidden)]
            pub fn take_changeable(&mut self, requested: &Self) {
                $($($(if $item.is_changeable() {
                    self.$getter = requested.$getter();
                })?)*)*
            }
        }

        impl Default for ExtraSettings {
            fn default() -> Self {
                Self::from_values(&$crate::Values::default())
            }
        }

        /// Calls a macro with the settings that go to `server::Config`, each with its field. This
        /// crate cannot name that struct, so `server` writes the conversions.
        #[macro_export]
        macro_rules! with_config_fields {
            ($callback:ident) => {
                $callback! {
                    config { $($($($item => $field,)?)*)* }
                    tls { $($($($item => $side.$tls_field,)?)*)* }
                    derived { $($($($($item => $($derived).+,)+)?)*)* }
                }
            };
        }
    };
}

pub(crate) use declare;
