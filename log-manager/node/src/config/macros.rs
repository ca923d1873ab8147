//! The macro that declares each setting once.

/// Generates a config struct, its getters, the builder's setters and the key table.
macro_rules! settings {
    (
        $(#[$struct_doc:meta])*
        $config:ident($settings:ident), $builder:ident;
        also { $($(#[$also_doc:meta])* $also:ident: $also_type:ty, $also_keys:expr;)* }
        $($(#[$doc:meta])* $name:ident: $type:ty = $default:expr, $key:literal, $bounds:expr;)*
    ) => {
        $(#[$struct_doc])*
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct $config(std::sync::Arc<$settings>);

        #[derive(Clone, Debug, PartialEq)]
        struct $settings {
            $($also: $also_type,)*
            $($name: $type,)*
            named: $crate::config::named::Named,
        }

        impl Default for $settings {
            fn default() -> Self {
                let named = $crate::config::named::Named::default();
                Self { $($also: Default::default(),)* $($name: $default,)* named }
            }
        }

        impl $config {
            /// The Kafka keys that this config reads.
            pub const KEYS: &'static [&'static str] = &[$($key,)*];

            /// Returns a builder that names no key.
            pub fn builder() -> $builder {
                $builder::default()
            }

            /// Returns a builder with this config's values.
            pub fn to_builder(&self) -> $builder {
                $builder((*self.0).clone())
            }

            /// Returns a value in Kafka's text form, or `None` for an unknown or unset key.
            #[must_use]
            pub fn value(&self, key: &str) -> Option<String> {
                match key {
                    $($key => self.0.$name.text(&$bounds),)*
                    _ => None,
                }
            }

            $(
                $(#[$also_doc])*
                #[must_use]
                pub fn $also(&self) -> $also_type {
                    self.0.$also.clone()
                }
            )*

            $(
                $(#[$doc])*
                #[doc = concat!("\n\nThe key is `", $key, "`.")]
                #[must_use]
                pub fn $name(&self) -> $type {
                    self.0.$name.clone()
                }
            )*
        }

        impl $builder {
            $(
                $(#[$also_doc])*
                pub fn $also(mut self, value: $also_type) -> Self {
                    self.0.$also = value;
                    for key in $also_keys {
                        self.0.named.record(key);
                    }
                    self
                }
            )*

            $(
                $(#[$doc])*
                #[doc = concat!("\n\nThe key is `", $key, "`, by default `", stringify!($default), "`.")]
                pub fn $name(mut self, value: $type) -> Self {
                    self.0.$name = value;
                    self.0.named.record($key);
                    self
                }
            )*

            /// Parses and sets one value. Returns `false` for an unknown key.
            fn set(&mut self, key: &str, text: &str) -> Result<bool, ConfigError> {
                match key {
                    $($key => self.0.$name = Setting::parse($key, text, &$bounds)?,)*
                    _ => return Ok(false),
                }
                self.0.named.record(key);
                Ok(true)
            }

            fn check(&self) -> Result<(), ConfigError> {
                $(self.0.$name.check($key, &$bounds)?;)*
                Ok(())
            }
        }
    };
}

pub(super) use settings;
