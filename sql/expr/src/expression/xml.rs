//! ExtractValue: the text of the XML nodes that an XPath expression selects.
//!
//! It has unions of paths, `count()`, and predicates that test a position, the existence of a path, or its text.
//! As in MySQL, entities are not decoded.

use std::cell::Cell;

use super::function::Call;
use crate::{
    error::{SqlError, codes},
    value::Datum,
};

/// Nodes that one call may visit. A call cannot be interrupted.
const STEPS_MAX: usize = 1 << 25;
/// Bytes of an XPath expression, which also bounds its nesting.
const XPATH_MAX: usize = 1024;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Element,
    Attribute,
    Text,
}

/// A node of a document. Nodes are stored in document order, after the root.
struct Node<'t> {
    kind: Kind,
    /// A name, or the text.
    text: &'t str,
    parent: usize,
    /// The position after its last descendant.
    end: usize,
}

/// The third argument says whether comparisons of text distinguish case.
pub(super) fn extract_value(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (xml, xpath) = (call.text(0), call.text(1));
    let unsupported = || SqlError::not_supported(format_args!("the XPath expression '{xpath:.64}'"));
    let mut reader = Reader(if xpath.len() <= XPATH_MAX { &xpath } else { "" });
    let counts = reader.take("count(");
    let paths = reader.union().filter(|_| (!counts || reader.take(")")) && reader.0.trim().is_empty());
    let paths = paths.ok_or_else(unsupported)?;
    // A node is opened by a bracket or an equals sign, and is followed by at most one text.
    let mut memory = call.context.keep();
    memory
        .more(2 * size_of::<Node<'_>>() * xml.bytes().filter(|byte| matches!(byte, b'<' | b'=')).count())?;
    let Some(nodes) = parse(&xml) else {
        return call.null_with(codes::WRONG_LITERAL, format!("Incorrect XML value: '{xml:.128}'"));
    };
    let document = Document { nodes, steps: Cell::new(0), is_exact: call.count_or(2, 1)? != 0 };
    let selected = document.select_all(&paths, 0)?;
    if counts {
        return Ok(Datum::Text(selected.len().to_string()));
    }
    let texts = document
        .nodes
        .iter()
        .filter(|node| node.kind == Kind::Text && selected.binary_search(&node.parent).is_ok());
    Ok(Datum::Text(texts.map(|node| node.text).collect::<Vec<_>>().join(" ")))
}

/// The rest of a text.
struct Reader<'t>(&'t str);

impl<'t> Reader<'t> {
    /// Passes white space and this text, if that comes next.
    fn take(&mut self, text: &str) -> bool {
        self.0.trim_start().strip_prefix(text).map(|rest| self.0 = rest).is_some()
    }

    /// Passes and returns the text before `end`, and passes that too.
    fn until(&mut self, end: &str) -> Option<&'t str> {
        let (before, rest) = self.0.split_once(end)?;
        self.0 = rest;
        Some(before)
    }

    fn name(&mut self) -> Option<&'t str> {
        let text = self.0.trim_start();
        let is_part = |character: char| character.is_alphanumeric() || "_-.:".contains(character);
        let (name, rest) = text.split_at(text.find(|character| !is_part(character)).unwrap_or(text.len()));
        self.0 = rest;
        Some(name).filter(|name| !name.is_empty())
    }

    /// A text in quotes, or a single word.
    fn value(&mut self) -> Option<&'t str> {
        match ["\"", "'"].into_iter().find(|quote| self.take(quote)) {
            Some(quote) => self.until(quote),
            None => self.name(),
        }
    }

    fn union(&mut self) -> Option<Vec<Vec<Step<'t>>>> {
        let mut paths = vec![self.path()?];
        while self.take("|") {
            paths.push(self.path()?);
        }
        Some(paths)
    }

    fn path(&mut self) -> Option<Vec<Step<'t>>> {
        let plain = |axis| Step { axis, predicates: Vec::new() };
        let mut steps = Vec::from_iter(self.0.trim_start().starts_with('/').then(|| plain(Axis::Root)));
        if self.0.trim() == "/" {
            self.0 = "";
            return Some(steps);
        }
        loop {
            if self.take("//") {
                steps.push(plain(Axis::Descendants));
            } else if !self.take("/") && !steps.is_empty() {
                return Some(steps);
            }
            let mut step = plain(self.axis()?);
            while self.take("[") {
                step.predicates.push(self.predicate().filter(|_| self.take("]"))?);
            }
            steps.push(step);
        }
    }

    fn axis(&mut self) -> Option<Axis<'t>> {
        if self.take("..") {
            return Some(Axis::Parent);
        }
        if self.take(".") || self.take("text()") {
            return Some(Axis::Itself);
        }
        let kind = if self.take("@") || self.take("attribute::") { Kind::Attribute } else { Kind::Element };
        self.take("child::");
        let name = if self.take("*") { None } else { Some(self.name().filter(|name| !name.contains("::"))?) };
        Some(Axis::Children(kind, name))
    }

    fn predicate(&mut self) -> Option<Predicate<'t>> {
        let mut test = self.test()?;
        if self.take("and ") {
            test = match self.predicate()? {
                Predicate::Or(first, other) => {
                    Predicate::Or(Box::new(Predicate::And(Box::new(test), first)), other)
                }
                other => Predicate::And(Box::new(test), Box::new(other)),
            };
        } else if self.take("or ") {
            test = Predicate::Or(Box::new(test), Box::new(self.predicate()?));
        }
        Some(test)
    }

    fn test(&mut self) -> Option<Predicate<'t>> {
        if self.take("last()") {
            return Some(Predicate::Last);
        }
        if self.0.trim_start().starts_with(|first: char| first.is_ascii_digit()) {
            return self.name()?.parse().ok().map(Predicate::Position);
        }
        let path = self.path()?;
        let Some(operator) = ["=", "!="].into_iter().find(|operator| self.take(operator)) else {
            return Some(Predicate::Exists(path));
        };
        let is_quoted = self.0.trim_start().starts_with(['"', '\'']);
        let text = self.value()?;
        let number = if is_quoted { None } else { Some(text.parse().ok()?) };
        Some(Predicate::Compares { path, is_equal: operator == "=", text, number })
    }
}

/// The nodes of a well-formed fragment.
fn parse(xml: &str) -> Option<Vec<Node<'_>>> {
    fn leaf<'t>(nodes: &mut Vec<Node<'t>>, kind: Kind, text: &'t str, parent: usize) {
        nodes.push(Node { kind, text, parent, end: nodes.len() + 1 });
    }
    let (mut reader, mut nodes, mut open) = (Reader(xml), Vec::new(), 0);
    leaf(&mut nodes, Kind::Element, "", 0);
    while !reader.0.is_empty() {
        if !reader.0.starts_with('<') {
            let (text, rest) = reader.0.split_at(reader.0.find('<').unwrap_or(reader.0.len()));
            leaf(&mut nodes, Kind::Text, text, open);
            reader.0 = rest;
        } else if reader.take("<![CDATA[") {
            leaf(&mut nodes, Kind::Text, reader.until("]]>")?, open);
        } else if let Some((_, end)) =
            [("<!--", "-->"), ("<?", "?>"), ("<!", ">")].into_iter().find(|(start, _)| reader.take(start))
        {
            reader.until(end)?;
        } else if reader.take("</") {
            (open > 0 && reader.name()? == nodes[open].text && reader.take(">")).then_some(())?;
            (nodes[open].end, open) = (nodes.len(), nodes[open].parent);
        } else {
            reader.take("<");
            let element = nodes.len();
            leaf(&mut nodes, Kind::Element, reader.name()?, open);
            while let Some(name) = reader.name() {
                let (attribute, value) = (nodes.len(), reader.take("=").then(|| reader.value())??);
                nodes.push(Node { kind: Kind::Attribute, text: name, parent: element, end: attribute + 2 });
                leaf(&mut nodes, Kind::Text, value, attribute);
            }
            nodes[element].end = nodes.len();
            if !reader.take("/>") {
                open = reader.take(">").then_some(element)?;
            }
        }
    }
    nodes[0].end = nodes.len();
    (open == 0).then_some(nodes)
}

struct Step<'t> {
    axis: Axis<'t>,
    predicates: Vec<Predicate<'t>>,
}

enum Axis<'t> {
    Root,
    Itself,
    Parent,
    /// The node and all elements in it.
    Descendants,
    /// With this name, or with any.
    Children(Kind, Option<&'t str>),
}

enum Predicate<'t> {
    /// Counted from 1 among the selected children of one parent.
    Position(usize),
    /// As in MySQL, the position that equals the number of all selected nodes.
    Last,
    Exists(Vec<Step<'t>>),
    Compares {
        path: Vec<Step<'t>>,
        is_equal: bool,
        text: &'t str,
        number: Option<f64>,
    },
    And(Box<Predicate<'t>>, Box<Predicate<'t>>),
    Or(Box<Predicate<'t>>, Box<Predicate<'t>>),
}

struct Document<'t> {
    nodes: Vec<Node<'t>>,
    steps: Cell<usize>,
    is_exact: bool,
}

impl Document<'_> {
    fn count(&self, steps: usize) -> Result<(), SqlError> {
        self.steps.set(self.steps.get() + steps);
        let text = || format!("ExtractValue can visit at most {STEPS_MAX} nodes in one call");
        if self.steps.get() <= STEPS_MAX {
            Ok(())
        } else {
            Err(SqlError::new(codes::OUT_OF_SORT_MEMORY, text()))
        }
    }

    fn children(&self, parent: usize) -> impl Iterator<Item = usize> {
        let inside = move |at: usize| (at < self.nodes[parent].end).then_some(at);
        let all = std::iter::successors(inside(parent + 1), move |&at| inside(self.nodes[at].end));
        all.inspect(|_| self.steps.set(self.steps.get() + 1))
    }

    /// The nodes that any of the paths selects, in document order.
    fn select_all(&self, paths: &[Vec<Step<'_>>], from: usize) -> Result<Vec<usize>, SqlError> {
        let mut all = Vec::new();
        for path in paths {
            all.extend(self.select(path, from)?);
            all.sort_unstable();
            all.dedup();
        }
        Ok(all)
    }

    fn select(&self, path: &[Step<'_>], from: usize) -> Result<Vec<usize>, SqlError> {
        let mut current = vec![from];
        for step in path {
            // Each node of the next step, after the node that it was reached from.
            let (mut next, mut covered) = (Vec::new(), 0);
            for &at in &current {
                match step.axis {
                    Axis::Root => next.push((at, 0)),
                    Axis::Itself => next.push((at, at)),
                    Axis::Parent => next.extend((at > 0).then_some((at, self.nodes[at].parent))),
                    Axis::Descendants => {
                        let range = at.max(covered)..self.nodes[at].end;
                        covered = covered.max(range.end);
                        self.count(range.len())?;
                        next.extend(
                            range
                                .filter(|&inner| self.nodes[inner].kind == Kind::Element)
                                .map(|inner| (at, inner)),
                        );
                    }
                    Axis::Children(kind, name) => {
                        let is_wanted =
                            |node: &Node<'_>| node.kind == kind && name.is_none_or(|name| name == node.text);
                        next.extend(
                            self.children(at)
                                .filter(|&child| is_wanted(&self.nodes[child]))
                                .map(|child| (at, child)),
                        );
                    }
                }
                self.count(1)?;
            }
            for predicate in &step.predicates {
                let mut kept = Vec::new();
                for siblings in next.chunk_by(|a, b| a.0 == b.0) {
                    for (position, &pair) in (1..).zip(siblings) {
                        kept.extend(self.holds(predicate, pair.1, (position, next.len()))?.then_some(pair));
                    }
                }
                next = kept;
            }
            current = next.into_iter().map(|(_, at)| at).collect();
            current.sort_unstable();
            current.dedup();
        }
        Ok(current)
    }

    fn holds(
        &self,
        predicate: &Predicate<'_>,
        at: usize,
        (position, count): (usize, usize),
    ) -> Result<bool, SqlError> {
        let holds = |predicate| self.holds(predicate, at, (position, count));
        self.count(1)?;
        Ok(match predicate {
            Predicate::Position(wanted) => position == *wanted,
            Predicate::Last => position == count,
            Predicate::Exists(path) => !self.select(path, at)?.is_empty(),
            Predicate::And(a, b) => holds(a)? && holds(b)?,
            Predicate::Or(a, b) => holds(a)? || holds(b)?,
            Predicate::Compares { path, is_equal, text, number } => {
                let equals = |own: &str| match number {
                    Some(number) => Datum::from(own).to_f64() == *number,
                    None if self.is_exact => own == *text,
                    None => {
                        own.chars().flat_map(char::to_lowercase).eq(text.chars().flat_map(char::to_lowercase))
                    }
                };
                let children =
                    self.select(path, at)?.into_iter().flat_map(|selected| self.children(selected));
                let mut texts =
                    children.map(|child| &self.nodes[child]).filter(|node| node.kind == Kind::Text);
                texts.any(|node| equals(node.text) == *is_equal)
            }
        })
    }
}
