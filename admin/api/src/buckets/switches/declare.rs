//! The macro that expands the table of bucket switches.

/// Defines for each row an endpoint, the type of its request body, a field of `BucketSwitches` and
/// an element of `SWITCHES`.
///
/// The doc comments of a row go into `docs/openapi.json`. They describe the route, the body's field
/// `enabled`, and the field of `BucketView` that is present if the value is not the default.
macro_rules! switches {
    ($($name:ident {
        default: $default:literal,
        #[doc = $route_doc:literal]
        route: $endpoint:ident $path:literal,
        #[doc = $body_doc:literal]
        body: $body:ident,
        #[doc = $flag_doc:literal]
        non_default_flag: $flag:ident,
        text: $text:expr,
    })+) => {
        endpoints! {$(
            #[doc = $route_doc]
            $endpoint(bucket): PUT $path, $body => DoneView;
        )+}

        $(
            #[doc = concat!("The body of `PUT ", $path, "`.")]
            #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
            #[cfg_attr(test, derive(schemars::JsonSchema))]
            #[serde(deny_unknown_fields)]
            pub struct $body {
                #[doc = $body_doc]
                pub enabled: bool,
            }
        )+

        /// The switches of one bucket. A field is true if its switch differs from the default.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[cfg_attr(test, derive(schemars::JsonSchema))]
        pub struct BucketSwitches {$(
            #[doc = $flag_doc]
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            $flag: bool,
        )+}

        /// All bucket switches.
        pub const SWITCHES: &[Switch] = &[$(Switch {
            name: stringify!($name),
            default: $default,
            route: Route::of::<self::endpoints::$endpoint>(),
            text: $text,
            request: |bucket, enabled| {
                self::endpoints::$endpoint::new(bucket).with(&$body { enabled })
            },
            non_default_flag: |switches| &mut switches.$flag,
        },)+];

        /// Calls the macro `$callback` with the names of all switches, for a struct that needs a
        /// field for each.
        #[macro_export]
        macro_rules! with_switch_names {
            ($callback:ident) => {
                $callback!($($name),+);
            };
        }
    };
}
pub(super) use switches;
