//! The macro with which a topic module declares its routes.

/// Declares the routes of a topic, which must also be listed in `api.rs`.
///
/// ```text
/// endpoints! {
///     /// Removes a drive.
///     RemoveDrive(id; lost): DELETE "/admin/v1/drives/{id}", () => RemovedView, slow();
/// }
/// ```
///
/// A row has these parts, in order:
///
/// - The name.
/// - The path parameters and, after `;`, the query parameters.
/// - The method and the path.
/// - The types of the request body and the response body.
/// - Any methods of [`Options`](super::Options).
///
/// The example defines the type `api::RemoveDrive` with the action `admin:RemoveDrive`.
/// `holdfast-admin` gives that type a handler with `handlers!`.
macro_rules! endpoints {
    (@type $(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub struct $name;
    };
    (@type $(#[$doc:meta])* $name:ident [$($segment:ident)*] [$($query:ident)*]) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        pub struct $name {
            $(
                /// A segment of the path.
                pub $segment: String,
            )*
            $(
                /// A parameter of the query.
                pub $query: Option<String>,
            )*
        }

        impl $name {
            /// Creates the endpoint from the segments of its path, with an empty query.
            pub fn new($($segment: impl std::fmt::Display),*) -> Self {
                Self { $($segment: $segment.to_string(),)* $($query: None,)* }
            }

            $(
                /// Sets this parameter of the query.
                #[must_use]
                pub fn $query(mut self, value: Option<impl std::fmt::Display>) -> Self {
                    self.$query = value.map(|value| value.to_string());
                    self
                }
            )*
        }
    };
    ($(
        $(#[doc = $doc:literal])+
        $name:ident $(($($segment:ident),* $(; $($query:ident),+)?))?:
            $method:ident $path:literal, $request:ty => $response:ty
            $(, $option:ident($($argument:expr)?))*;
    )+) => {
        pub(crate) mod endpoints {
            $($crate::endpoint::endpoints! {
                @type $(#[doc = $doc])+ $name $([$($segment)*] [$($($query)+)?])?
            })+
        }

        $(impl $crate::endpoint::Endpoint for self::endpoints::$name {
            const METHOD: http::Method = http::Method::$method;
            const PATH: &'static str = $path;
            const ACTION: &'static str = concat!("admin:", stringify!($name));
            const QUERY: &'static [&'static str] = &[$($($(stringify!($query)),+)?)?];
            const DESCRIPTION: &'static str = concat!($($doc),+);
            const OPTIONS: $crate::endpoint::Options =
                $crate::endpoint::Options::DEFAULT$(.$option($($argument)?))*;

            type Request = $request;
            type Response = $response;

            fn parse(
                _path: &dyn Fn(&str) -> String,
                _query: &dyn Fn(&str) -> Option<String>,
            ) -> Self {
                Self {$(
                    $($segment: _path(stringify!($segment)),)*
                    $($($query: _query(stringify!($query)),)+)?
                )?}
            }

            fn target(&self) -> String {
                $crate::endpoint::target(
                    $path,
                    &[$($((stringify!($segment), self.$segment.as_str())),*)?],
                    &[$($($((stringify!($query), self.$query.as_deref())),+)?)?],
                )
            }
        })+

        pub(crate) const ROUTES: &[$crate::endpoint::route::Route] =
            &[$($crate::endpoint::route::Route::of::<self::endpoints::$name>(),)+];
    };
}
pub(crate) use endpoints;
