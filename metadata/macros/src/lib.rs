//! Attribute macros that generate a `Metadata` method from the function that holds an operation's
//! SQL.
//!
//! ```text
//! /// Returns the number of webhooks.
//! #[query]
//! pub async fn webhook_count(tx: &mut Tx<'_>) -> Result<u64> { ... }
//! ```
//!
//! This adds the method `Metadata::webhook_count(&self)`, with the function's documentation,
//! visibility and further arguments. The function itself stays visible in the crate, so that other
//! transactions can call it. The attributes work only inside `holdfast-metadata`.

use proc_macro::TokenStream;
use proc_macro2::TokenStream as Tokens;
use quote::quote;
use syn::parse::Parser as _;
use syn::punctuated::Punctuated;
use syn::{Error, FnArg, Ident, ItemFn, Pat, Token, Type, parse_quote};

/// Adds a method that runs the function as a query, and retries it after a failover.
///
/// By default each statement sees its own snapshot of the database, and may read whole tables.
/// Options:
///
/// - `snapshot`: all statements of the query see the same snapshot.
/// - `lookup`: the query reads only a few rows or one page, through an index.
/// - `key`: like `lookup`, and each statement finds its rows by a key. See `engine::Extent`.
#[proc_macro_attribute]
pub fn query(options: TokenStream, function: TokenStream) -> TokenStream {
    expand(options, function, |options, name, arguments| {
        let (mut reader, mut extent) = (quote!(reader), quote!(Any));
        for option in options {
            match option.to_string().as_str() {
                "snapshot" => reader = quote!(snapshot),
                "lookup" => extent = quote!(Lookup),
                "key" => extent = quote!(Key),
                _ => return Err(unknown(option, "`snapshot`, `lookup` or `key`")),
            }
        }
        // Each attempt needs its own copy of the arguments.
        let names = arguments.iter().map(|it| &it.name);
        Ok(quote!(
            crate::handle::run_query!(self.#reader(#extent), #name(#(Clone::clone(&#names)),*))
        ))
    })
}

/// Adds a method that runs the function as one transaction, which may be attempted several times.
///
/// Options:
///
/// - `keeps_settings`: the command changes no access key, bucket row or policy, which SQLite's
///   engine caches. Sets `Apply::MAY_CHANGE_SETTINGS` to false.
/// - `shapes_new_bytes`: the command changes how or where a PUT writes its bytes, so it must wait
///   until no gateway uses the old settings. Sets `Apply::SHAPES_NEW_BYTES`.
///
/// A command that needs the other items of `Apply` implements that trait instead.
#[proc_macro_attribute]
pub fn command(options: TokenStream, function: TokenStream) -> TokenStream {
    expand(options, function, |options, name, arguments| {
        let (mut may_change_settings, mut shapes_new_bytes) = (true, false);
        for option in options {
            match option.to_string().as_str() {
                "keeps_settings" => may_change_settings = false,
                "shapes_new_bytes" => shapes_new_bytes = true,
                _ => return Err(unknown(option, "`keeps_settings` or `shapes_new_bytes`")),
            }
        }
        // The command may outlive its caller, so it owns a copy of each borrowed argument.
        let borrowed = arguments.iter().filter(|it| it.is_borrowed());
        let borrowed = borrowed.map(|it| &it.name);
        let passed = arguments.iter().map(|argument| {
            let name = &argument.name;
            let borrow = argument.is_borrowed().then(|| quote!(&));
            quote!(#borrow #name)
        });
        Ok(quote! {
            #(let #borrowed = #borrowed.to_owned();)*
            self.run_fn::<#may_change_settings, #shapes_new_bytes, _, _>(move |tx| {
                Box::pin(async move { #name(tx, #(#passed),*).await })
            })
            .await
        })
    })
}

/// An argument that follows the transaction.
struct Argument {
    name: Ident,
    ty: Type,
}

impl Argument {
    fn parse(argument: &FnArg) -> syn::Result<Self> {
        if let FnArg::Typed(typed) = argument
            && let Pat::Ident(pattern) = &*typed.pat
        {
            let (name, ty) = (pattern.ident.clone(), (*typed.ty).clone());
            return Ok(Self { name, ty });
        }
        Err(Error::new_spanned(argument, "expected `name: Type`"))
    }

    const fn is_borrowed(&self) -> bool {
        matches!(self.ty, Type::Reference(_))
    }
}

/// Returns the function, followed by a method with the body that `body` builds.
fn expand(
    options: TokenStream,
    function: TokenStream,
    body: impl FnOnce(&[Ident], &Ident, &[Argument]) -> syn::Result<Tokens>,
) -> TokenStream {
    let expanded = || {
        let options = Punctuated::<Ident, Token![,]>::parse_terminated.parse(options)?;
        let mut function: ItemFn = syn::parse(function)?;
        let visibility = std::mem::replace(&mut function.vis, parse_quote!(pub(crate)));
        let (name, output) = (&function.sig.ident, &function.sig.output);
        let arguments = function.sig.inputs.iter().skip(1).map(Argument::parse);
        let arguments = arguments.collect::<syn::Result<Vec<_>>>()?;
        let body = body(&Vec::from_iter(options), name, &arguments)?;
        let docs = function.attrs.iter().filter(|it| it.path().is_ident("doc"));
        let arguments = arguments
            .iter()
            .map(|Argument { name, ty }| quote!(#name: #ty));
        Ok(quote! {
            #function

            impl crate::Metadata {
                #(#docs)*
                #[holdfast_macros::boxed]
                #visibility async fn #name(&self, #(#arguments),*) #output {
                    #body
                }
            }
        })
    };
    expanded().unwrap_or_else(Error::into_compile_error).into()
}

fn unknown(option: &Ident, expected: &str) -> Error {
    Error::new(option.span(), format!("expected {expected}"))
}
