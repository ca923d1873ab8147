//! The macros of `tracing`, with a target that a filter for `alluvium_log_manager` matches.

/// Defines each macro. `$d` is a dollar sign, which a nested macro cannot spell.
macro_rules! with_target {
    ($d:tt $($name:ident as $alias:ident),*) => {$(
        macro_rules! $alias {
            ($d($d args:tt)*) => { tracing::$name!(target: "alluvium_log_manager::log", $d($d args)*) };
        }
        pub(crate) use $alias as $name;
    )*};
}

with_target!($ debug as log_debug, debug_span as log_debug_span, error as log_error, error_span as log_error_span, info as log_info, info_span as log_info_span, warn as log_warn);
