//! JSON_SCHEMA_VALID, by draft 4 of JSON Schema. As in MySQL, a keyword that is unknown or has a value of the wrong type is ignored.

use super::{
    arguments::Arguments,
    document::{DEPTH_MAX, Json, Meter, too_deep},
};
use crate::{
    error::{SqlError, codes},
    expression::{Context, function::Call, pattern::Flags},
    value::Datum,
};

/// The steps that a search with a regular expression counts as, besides its text. It may have to be compiled.
const PATTERN_STEPS: usize = 1024;

type Verdict = Result<bool, SqlError>;

pub(in crate::expression) fn is_valid(call: &Call<'_>) -> Result<Datum, SqlError> {
    let arguments = Arguments::of(call);
    let (schema, document) = (arguments.document(0)?, arguments.document(1)?);
    if !matches!(schema, Json::Object(_)) {
        let text = "Invalid JSON type in argument 1 to function json_schema_valid; an object is required.";
        return Err(SqlError::new(codes::WRONG_JSON_TYPE, text));
    }
    let validator = Validator { root: &schema, meter: &arguments.meter, context: call.context };
    validator.accepts(&schema, &document, 0).map(Datum::from)
}

struct Validator<'v> {
    root: &'v Json<'v>,
    meter: &'v Meter,
    context: &'v Context<'v>,
}

fn all<T>(items: impl IntoIterator<Item = T>, mut holds: impl FnMut(T) -> Verdict) -> Verdict {
    items.into_iter().map(&mut holds).find(|verdict| *verdict != Ok(true)).unwrap_or(Ok(true))
}

fn number(value: Option<&Json<'_>>) -> Option<f64> {
    if let Some(Json::Number(digits, _)) = value { digits.parse().ok() } else { None }
}

fn list<'s, 't>(schema: &'s Json<'t>, keyword: &str) -> Option<&'s [Json<'t>]> {
    if let Some(Json::Array(items)) = schema.member(keyword) { Some(items) } else { None }
}

fn is_set(schema: &Json<'_>, keyword: &str) -> bool {
    matches!(schema.member(keyword), Some(Json::Bool(true)))
}

/// Whether a count is within the bounds of two keywords.
fn is_within(schema: &Json<'_>, [least, most]: [&str; 2], count: usize) -> bool {
    number(schema.member(least)).is_none_or(|least| count as f64 >= least)
        && number(schema.member(most)).is_none_or(|most| count as f64 <= most)
}

fn has_type(value: &Json<'_>, name: &Json<'_>) -> bool {
    let Json::String(name) = name else { return false };
    match value {
        Json::Null => name == "null",
        Json::Bool(_) => name == "boolean",
        Json::Number(digits, _) => name == "number" || name == "integer" && !digits.contains(['.', 'e', 'E']),
        Json::String(_) | Json::Typed(..) => name == "string",
        Json::Array(_) => name == "array",
        Json::Object(_) => name == "object",
    }
}

/// Whether an object has all members that a list names.
fn has_members(object: &Json<'_>, names: &[Json<'_>]) -> bool {
    names.iter().all(|name| !matches!(name, Json::String(name) if object.member(name).is_none()))
}

fn accepts_number(schema: &Json<'_>, value: f64) -> bool {
    let bound = |keyword| number(schema.member(keyword));
    bound("minimum")
        .is_none_or(|least| value > least || value == least && !is_set(schema, "exclusiveMinimum"))
        && bound("maximum")
            .is_none_or(|most| value < most || value == most && !is_set(schema, "exclusiveMaximum"))
        && bound("multipleOf")
            .is_none_or(|unit| unit <= 0.0 || value.abs() - (value.abs() / unit).floor() * unit <= 0.0)
}

impl Validator<'_> {
    /// `depth` counts the schemas around this one. References can make it exceed that of any document.
    fn accepts(&self, schema: &Json<'_>, value: &Json<'_>, depth: usize) -> Verdict {
        self.meter.step(1 + value.elements().len())?;
        if depth > 3 * DEPTH_MAX {
            return Err(too_deep());
        }
        if let Some(Json::String(reference)) = schema.member("$ref") {
            return self
                .resolve(reference)?
                .map_or(Ok(true), |target| self.accepts(target, value, depth + 1));
        }
        if schema
            .member("type")
            .is_some_and(|names| !names.elements().iter().any(|name| has_type(value, name)))
        {
            return Ok(false);
        }
        let is_accepted = match value {
            Json::Null | Json::Bool(_) => true,
            Json::Number(..) => number(Some(value)).is_some_and(|value| accepts_number(schema, value)),
            Json::String(text) | Json::Typed(text, _) => self.accepts_string(schema, text)?,
            Json::Array(items) => self.accepts_array(schema, items, depth + 1)?,
            Json::Object(_) => self.accepts_object(schema, value, depth + 1)?,
        };
        Ok(is_accepted && self.accepts_alternatives(schema, value, depth + 1)?)
    }

    /// The schema that a JSON pointer names.
    fn resolve(&self, reference: &str) -> Result<Option<&Json<'_>>, SqlError> {
        self.meter.step(reference.len())?;
        let pointer = reference
            .strip_prefix('#')
            .ok_or_else(|| SqlError::not_supported("references in JSON Schema"))?;
        Ok(pointer.split('/').skip(1).try_fold(self.root, |parent, name| match parent {
            Json::Array(items) => items.get(name.parse::<usize>().ok()?),
            _ => parent.member(&name.replace("~1", "/").replace("~0", "~")),
        }))
    }

    fn accepts_alternatives(&self, schema: &Json<'_>, value: &Json<'_>, depth: usize) -> Verdict {
        if let Some(choices @ [_, ..]) = list(schema, "enum")
            && all(choices, |choice| choice.equals(value, self.meter).map(|is_equal| !is_equal))?
        {
            return Ok(false);
        }
        for keyword in ["allOf", "anyOf", "oneOf"] {
            let Some(schemas @ [_, ..]) = list(schema, keyword) else { continue };
            let mut count = 0;
            for schema in schemas {
                count += usize::from(self.accepts(schema, value, depth)?);
            }
            if count == 0 || keyword == "allOf" && count < schemas.len() || keyword == "oneOf" && count > 1 {
                return Ok(false);
            }
        }
        schema.member("not").map_or(Ok(true), |excluded| Ok(!self.accepts(excluded, value, depth)?))
    }

    /// `None` for an invalid pattern.
    fn matches(&self, pattern: &str, text: &str) -> Result<Option<bool>, SqlError> {
        self.meter.step(PATTERN_STEPS + text.len())?;
        let flags = Flags { exact: true, ..Flags::default() };
        self.context.with_regex(pattern, flags, text, |regex| regex.is_match(text)).ok().transpose()
    }

    fn accepts_string(&self, schema: &Json<'_>, text: &str) -> Verdict {
        self.meter.step(text.len() / 16)?;
        Ok(is_within(schema, ["minLength", "maxLength"], text.chars().count())
            && match schema.member("pattern") {
                Some(Json::String(pattern)) => self.matches(pattern, text)? != Some(false),
                _ => true,
            })
    }

    /// Applies the value of `additionalItems` or `additionalProperties`.
    fn accepts_additional(&self, schema: Option<&Json<'_>>, value: &Json<'_>, depth: usize) -> Verdict {
        match schema {
            None => Ok(true),
            Some(Json::Bool(is_allowed)) => Ok(*is_allowed),
            Some(schema) => self.accepts(schema, value, depth),
        }
    }

    fn accepts_array(&self, schema: &Json<'_>, items: &[Json<'_>], depth: usize) -> Verdict {
        let accepts_item = |(at, item): (usize, &Json<'_>)| match schema.member("items") {
            None => Ok(true),
            Some(Json::Array(schemas)) if at < schemas.len() => self.accepts(&schemas[at], item, depth),
            Some(Json::Array(_)) => self.accepts_additional(schema.member("additionalItems"), item, depth),
            Some(each) => self.accepts(each, item, depth),
        };
        let is_new =
            |(at, item): (usize, &Json<'_>)| all(&items[..at], |other| Ok(!item.equals(other, self.meter)?));
        Ok(is_within(schema, ["minItems", "maxItems"], items.len())
            && all(items.iter().enumerate(), accepts_item)?
            && (!is_set(schema, "uniqueItems") || all(items.iter().enumerate(), is_new)?))
    }

    fn accepts_object(&self, schema: &Json<'_>, object: &Json<'_>, depth: usize) -> Verdict {
        let Json::Object(members) = object else { return Ok(true) };
        let patterns = if let Some(Json::Object(patterns)) = schema.member("patternProperties") {
            &patterns[..]
        } else {
            &[]
        };
        let required = list(schema, "required").unwrap_or_default();
        self.meter.step(members.len() + required.len())?;
        let accepts_member = |name: &str, value: &Json<'_>| {
            let mut schemas =
                Vec::from_iter(schema.member("properties").and_then(|properties| properties.member(name)));
            for (pattern, schema) in patterns {
                schemas.extend((self.matches(pattern, name)? == Some(true)).then_some(schema));
            }
            let meets_dependency = match schema.member("dependencies").and_then(|all| all.member(name)) {
                None => true,
                Some(Json::Array(names)) => {
                    self.meter.step(names.len()).map(|()| has_members(object, names))?
                }
                Some(schema) => self.accepts(schema, object, depth)?,
            };
            Ok(meets_dependency
                && (!schemas.is_empty()
                    || self.accepts_additional(schema.member("additionalProperties"), value, depth)?)
                && all(schemas, |schema| self.accepts(schema, value, depth))?)
        };
        Ok(is_within(schema, ["minProperties", "maxProperties"], members.len())
            && has_members(object, required)
            && all(members, |(name, value)| accepts_member(name, value))?)
    }
}
