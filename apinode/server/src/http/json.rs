//! An index into the text of a JSON request.
//!
//! serde_json checks the syntax, but its values would round long numbers, and take many times the memory of their text.

use std::{borrow::Cow, iter};

use serde::de::IgnoredAny;
use twofold_proto::error::{Error, ErrorCode};

use super::problem::malformed;

/// Values and member names in one request.
const NODES_MAX: usize = 1 << 20;
const DEPTH_MAX: usize = 64;

/// A value or member name. Its descendants follow it.
#[derive(Clone, Copy, Debug)]
struct Node {
    /// The range of its text.
    start: u32,
    end: u32,
    descendants: u32,
}

/// How the documents of JSON columns appear in requests and responses.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum JsonFormat {
    /// As strings that contain their text. A request can also embed any document that is not a string.
    #[default]
    Text,
    /// Embedded.
    Value,
}

#[derive(Debug)]
pub(super) struct Document {
    text: String,
    nodes: Vec<Node>,
    format: JsonFormat,
}

impl Document {
    /// Parses fewer than 4 GiB.
    pub fn parse(bytes: Vec<u8>, format: JsonFormat) -> Result<Document, Error> {
        let text = String::from_utf8(bytes).map_err(|_| malformed("the request body is not UTF-8"))?;
        serde_json::from_str::<IgnoredAny>(&text)
            .map_err(|error| malformed(format!("invalid JSON: {error}")))?;
        Ok(Document { nodes: index(text.as_bytes())?, text, format })
    }

    /// The memory that it takes besides the text.
    pub fn index_bytes(&self) -> usize {
        self.nodes.capacity() * size_of::<Node>()
    }

    pub fn root(&self) -> Json<'_> {
        Json { document: self, position: 0 }
    }
}

/// Finds the nodes of valid JSON.
fn index(text: &[u8]) -> Result<Vec<Node>, Error> {
    let (mut nodes, mut open, mut end) = (Vec::<Node>::new(), Vec::new(), 0);
    while let Some(&first) = text.get(end) {
        let start = end;
        end += 1;
        match first {
            b'{' | b'[' if open.len() == DEPTH_MAX => {
                return Err(malformed(format!("the JSON is nested more than {DEPTH_MAX} levels deep")));
            }
            b'{' | b'[' => open.push(nodes.len()),
            b'}' | b']' => {
                if let Some(parent) = open.pop() {
                    nodes[parent].descendants = (nodes.len() - parent - 1) as u32;
                    nodes[parent].end = end as u32;
                }
                continue;
            }
            b',' | b':' | ..=b' ' => continue,
            b'"' => {
                while text[end] != b'"' {
                    end += 1 + usize::from(text[end] == b'\\');
                }
                end += 1;
            }
            _ => {
                end += text[end..]
                    .iter()
                    .take_while(|byte| !matches!(byte, b',' | b']' | b'}' | ..=b' '))
                    .count()
            }
        }
        if nodes.len() == NODES_MAX {
            return Err(Error::new(
                ErrorCode::TooLarge,
                format!("the JSON has more than {NODES_MAX} values and names"),
            ));
        }
        nodes.push(Node { start: start as u32, end: end as u32, descendants: 0 });
    }
    Ok(nodes)
}

/// A value that is neither an array nor an object.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Scalar<'d> {
    Null,
    Bool(bool),
    /// As it was written.
    Number(&'d str),
    Text(Cow<'d, str>),
}

/// A value in a [`Document`]. Its methods take the value's name, for their errors.
#[derive(Clone, Copy)]
pub(super) struct Json<'d> {
    document: &'d Document,
    position: usize,
}

impl<'d> Json<'d> {
    /// Its text, as it was written.
    pub fn token(self) -> &'d str {
        let node = self.document.nodes[self.position];
        &self.document.text[node.start as usize..node.end as usize]
    }

    fn next_position(self) -> usize {
        self.position + 1 + self.document.nodes[self.position].descendants as usize
    }

    fn children(self) -> impl Iterator<Item = Json<'d>> + Clone {
        let end = self.next_position();
        let at = move |position| (position < end).then_some(Json { position, ..self });
        iter::successors(at(self.position + 1), move |child| at(child.next_position()))
    }

    pub fn is_array(self) -> bool {
        self.token().starts_with('[')
    }

    pub fn is_object(self) -> bool {
        self.token().starts_with('{')
    }

    pub fn scalar(self, name: &str) -> Result<Scalar<'d>, Error> {
        Ok(match self.token() {
            token if token.starts_with(['[', '{']) => {
                return Err(malformed(format!("`{name}` must be a string, a number, a boolean or null")));
            }
            "null" => Scalar::Null,
            "true" => Scalar::Bool(true),
            "false" => Scalar::Bool(false),
            token if token.starts_with('"') => Scalar::Text(self.text(name)?),
            number => Scalar::Number(number),
        })
    }

    /// Like [`Json::scalar`], for the value of a JSON column: the text of its document, or NULL.
    pub fn document(self, name: &str) -> Result<Scalar<'d>, Error> {
        match self.token() {
            "null" => Ok(Scalar::Null),
            token if token.starts_with('"') && self.document.format == JsonFormat::Text => self.scalar(name),
            token => Ok(Scalar::Text(token.into())),
        }
    }

    pub fn text(self, name: &str) -> Result<Cow<'d, str>, Error> {
        let token = self.token();
        match token.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            None => Err(malformed(format!("`{name}` must be a string"))),
            Some(plain) if !plain.as_bytes().contains(&b'\\') => Ok(plain.into()),
            Some(_) => serde_json::from_str(token)
                .map(Cow::Owned)
                .map_err(|_| malformed(format!("`{name}` contains an unpaired UTF-16 surrogate"))),
        }
    }

    pub fn boolean(self, name: &str) -> Result<bool, Error> {
        self.token().parse().map_err(|_| malformed(format!("`{name}` must be true or false")))
    }

    pub fn unsigned(self, name: &str) -> Result<u64, Error> {
        self.token().parse().map_err(|_| malformed(format!("`{name}` must be an unsigned 64-bit integer")))
    }

    /// The elements of an array that has at most `most`.
    pub fn items(self, name: &str, most: usize) -> Result<impl Iterator<Item = Json<'d>> + use<'d>, Error> {
        if !self.is_array() {
            return Err(malformed(format!("`{name}` must be an array")));
        }
        match self.children().nth(most) {
            Some(_) => {
                Err(Error::new(ErrorCode::TooLarge, format!("`{name}` has more than {most} elements")))
            }
            None => Ok(self.children()),
        }
    }

    /// The names and values of an object.
    pub fn members(self, name: &str) -> Result<impl Iterator<Item = (Json<'d>, Json<'d>)> + use<'d>, Error> {
        if !self.is_object() {
            return Err(malformed(format!("`{name}` must be an object")));
        }
        let mut children = self.children();
        Ok(iter::from_fn(move || children.next().zip(children.next())))
    }

    /// The values of an object that may have only the `known` members, in their order.
    pub fn fields<const N: usize>(
        self,
        name: &str,
        known: [&str; N],
    ) -> Result<[Option<Json<'d>>; N], Error> {
        let mut values = [None; N];
        for (member, value) in self.members(name)? {
            let member = member.text(name)?;
            let Some(index) = known.iter().position(|known| *known == member) else {
                let known = known.join(", ");
                return Err(malformed(format!(
                    "`{name}` has an unknown member `{member}`; it can have {known}"
                )));
            };
            if values[index].replace(value).is_some() {
                return Err(malformed(format!("`{name}` has the member `{member}` twice")));
            }
        }
        Ok(values)
    }
}

pub(super) fn required<'d>(member: Option<Json<'d>>, name: &str) -> Result<Json<'d>, Error> {
    member.ok_or_else(|| malformed(format!("`{name}` is required")))
}

/// A boolean member that is false by default.
pub(super) fn flag(member: Option<Json<'_>>, name: &str) -> Result<bool, Error> {
    member.map_or(Ok(false), |member| member.boolean(name))
}

/// The meaning of a keyword.
pub(super) fn choice<T: Copy>(name: &str, word: &str, choices: &[(&str, T)]) -> Result<T, Error> {
    choices.iter().find_map(|(known, meaning)| (*known == word).then_some(*meaning)).ok_or_else(|| {
        let known: Vec<&str> = choices.iter().map(|(known, _)| *known).collect();
        malformed(format!("`{name}` is '{word}'; it must be one of {}", known.join(", ")))
    })
}
