//! The derive macro of `twofold_client::Record`. Use it through that crate.

use proc_macro::TokenStream;
use quote::quote;
use syn::{Data, DeriveInput, Error, Field, Fields, LitStr, ext::IdentExt, parse_macro_input};

/// Maps each field of a struct to the column of the same name, or to the one in `#[twofold(column = "name")]`.
#[proc_macro_derive(Record, attributes(twofold))]
pub fn derive_record(input: TokenStream) -> TokenStream {
    expand(&parse_macro_input!(input)).unwrap_or_else(|error| error.into_compile_error().into())
}

fn expand(input: &DeriveInput) -> Result<TokenStream, Error> {
    let fields = match &input.data {
        Data::Struct(data) if matches!(data.fields, Fields::Named(_)) && !data.fields.is_empty() => {
            &data.fields
        }
        _ => return Err(Error::new_spanned(&input.ident, "a record must be a struct with named fields")),
    };
    if let Some(attribute) = input.attrs.iter().find(|attribute| attribute.path().is_ident("twofold")) {
        return Err(Error::new_spanned(attribute, "this attribute applies only to fields"));
    }
    let columns = fields.iter().map(column_name).collect::<Result<Vec<_>, _>>()?;
    let (names, types): (Vec<_>, Vec<_>) = fields.iter().map(|field| (&field.ident, &field.ty)).unzip();
    let (count, positions) = (fields.len(), Vec::from_iter(0..fields.len()));
    let (record, (parameters, arguments, bounds)) = (&input.ident, input.generics.split_for_impl());
    let expanded = quote! {
        #[automatically_derived]
        impl #parameters ::twofold_client::Record for #record #arguments #bounds {
            const FIELDS: &'static [::twofold_client::record::FieldType] =
                &[#(::twofold_client::record::FieldType::of::<#types>(#columns)),*];

            #[inline]
            fn decode(source: &mut ::twofold_client::record::Source<'_, '_>) -> ::core::option::Option<Self> {
                let (body, offsets) = source.direct::<#count>()?;
                ::core::option::Option::Some(Self {
                    #(#names: match ::twofold_client::Field::read_at(body, offsets[#positions]) {
                        ::core::option::Option::Some(value) => value,
                        ::core::option::Option::None => source.field(#positions)?,
                    }),*
                })
            }

            #[inline(always)]
            fn decode_window(
                window: &::twofold_client::record::Window,
                offsets: &[u16],
                source: &mut ::twofold_client::record::Source<'_, '_>,
            ) -> ::core::option::Option<Self> {
                let offsets = offsets.first_chunk::<#count>()?;
                ::core::option::Option::Some(Self {
                    #(#names: match ::twofold_client::Field::read_window(window, offsets[#positions]) {
                        ::core::option::Option::Some(value) => value,
                        ::core::option::Option::None => source.field(#positions)?,
                    }),*
                })
            }

            fn value(&self, position: usize) -> ::twofold_client::ValueRef<'_> {
                match position {
                    #(#positions => ::twofold_client::Field::to_value(&self.#names),)*
                    _ => ::twofold_client::ValueRef::Null,
                }
            }

            #[inline]
            fn write_direct(&self, body: &mut [u8], offsets: &[u32]) {
                let offsets = &offsets[..#count];
                #(::twofold_client::Field::write_at(&self.#names, body, offsets[#positions]);)*
            }
        }
    };
    Ok(expanded.into())
}

fn column_name(field: &Field) -> Result<String, Error> {
    let mut name = field.ident.as_ref().map(|name| name.unraw().to_string()).unwrap_or_default();
    for attribute in field.attrs.iter().filter(|attribute| attribute.path().is_ident("twofold")) {
        attribute.parse_nested_meta(|option| {
            if !option.path.is_ident("column") {
                return Err(option.error("expected `column = \"name\"`"));
            }
            name = option.value()?.parse::<LitStr>()?.value();
            Ok(())
        })?;
    }
    Ok(name)
}
