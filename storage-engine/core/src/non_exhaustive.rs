//! Builds the `#[non_exhaustive]` structs of the supported API in our other crates, where their literals are not allowed.

/// Works like a struct literal. Without `..base`, the other fields have their defaults.
#[macro_export]
macro_rules! build {
    ($type:ident { $($field:ident $(: $value:expr)?),+ $(,)? }) => {
        $crate::build!($type { $($field $(: $value)?,)+ ..Default::default() })
    };
    ($type:ident { $($field:ident $(: $value:expr)?,)+ ..$base:expr }) => {{
        let mut built: $type = $base;
        $(built.$field = $crate::build!(@value $field $($value)?);)+
        built
    }};
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
}
