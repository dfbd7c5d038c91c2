//! Defines enums together with the word that names each variant.

/// Defines an enum whose variants have the form `Variant = "word"`.
///
/// By default, the enum gets the methods `word` and `parse`. Serialized fields can then stay strings, so that a release can read
/// and pass on a word that a later one has added.
///
/// If `fn NAME;` follows the enum, it gets only its own derives, and that method, which returns the word. A further
/// `const NAME;` lists the variants in their order.
#[macro_export]
macro_rules! word_enum {
    ($(#[$meta:meta])* $vis:vis enum $name:ident { $($(#[$doc:meta])* $variant:ident = $word:literal,)+ }) => {
        $crate::word_enum! {
            $(#[$meta])*
            #[derive(Clone, Copy, Debug, PartialEq, Eq)]
            $vis enum $name { $($(#[$doc])* $variant = $word,)+ }
            /// The serialized form.
            pub fn word;
        }

        impl $name {
            /// Parses the serialized form. Returns `None` for a word that this release does not know.
            pub fn parse(word: &str) -> Option<Self> {
                match word { $($word => Some(Self::$variant),)+ _ => None }
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> String {
                value.word().into()
            }
        }
    };
    (
        $(#[$meta:meta])* $vis:vis enum $name:ident { $($(#[$doc:meta])* $variant:ident = $word:literal,)+ }
        $(#[$method_doc:meta])* $method_vis:vis fn $method:ident; $($list:tt)*
    ) => {
        $(#[$meta])*
        $vis enum $name { $($(#[$doc])* $variant,)+ }

        impl $name {
            $(#[$method_doc])*
            $method_vis const fn $method(self) -> &'static str {
                match self { $(Self::$variant => $word,)+ }
            }

            $crate::word_enum!(@list $name [$($variant)+] $($list)*);
        }
    };
    (@list $name:ident $variants:tt) => {};
    (@list $name:ident [$($variant:ident)+] $(#[$doc:meta])* $vis:vis const $list:ident;) => {
        $(#[$doc])*
        $vis const $list: [$name; [$(stringify!($variant)),+].len()] = [$($name::$variant),+];
    };
}
