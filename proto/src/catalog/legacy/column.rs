//! A column and its declaration.

use minicbor::{Decode, Encode};

use super::annotations::{Annotations, annotated, annotations, unannotated};
use crate::{
    catalog::{Column, DeclaredType, Generated, schema::ColumnType, type_text::when},
    format::definition::Definition,
    row::{collation::Collation, value::Value},
};

const AUTO_INCREMENT: &str = " auto_increment";
const DEFAULT_NOW: &str = " default now";
const UPDATE_NOW: &str = " on update now";

const DEFAULT: &str = "default";
const HIDDEN: &str = "hidden";
const INVISIBLE: &str = "invisible";
const SPREAD: &str = "spread";
const SRID: &str = "srid";
const STORED: &str = "stored";
const STRENGTH: &str = "strength";
/// These collations are stored as [`Collation::ContractingAiCi`] with a strength.
const STRENGTHS: [(Collation, &str); 2] = [(Collation::AsCi, "2"), (Collation::AsCs, "3")];
const VIRTUAL: &str = "virtual";

/// The parts of a declaration that [`Column`] has no field for. Only other programs and releases write any.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct ColumnRemainder {
    /// The text of the type, if this release would write it differently.
    #[n(0)]
    spelling: Option<Box<str>>,
    #[n(1)]
    pub(super) annotations: Annotations,
}

/// A column. Its collation lacks the strength, which is an annotation.
#[derive(Clone, PartialEq, Debug, Encode, Decode)]
pub struct OldColumn {
    #[n(0)]
    pub(super) name: String,
    #[n(1)]
    pub(super) column_type: ColumnType,
    #[n(2)]
    pub(super) collation: Collation,
    #[n(3)]
    pub(super) nullable: bool,
    #[cbor(n(4), decode_with = "crate::format::strict")]
    pub(super) default: Option<Value>,
    #[cbor(n(5), decode_with = "crate::format::strict")]
    pub(super) initial: Option<Value>,
    #[n(6)]
    pub(super) since: u32,
    #[n(7)]
    pub(super) declared: String,
    #[n(8)]
    pub(super) comment: String,
}

crate::v3_structs! { OldColumn { name, column_type, collation, nullable, default, initial, since, declared, comment }; }

impl Definition for Column {
    type Old = OldColumn;

    fn from_old(column: OldColumn) -> Column {
        let OldColumn { name, column_type, collation, nullable, default, initial, since, declared, comment } =
            &column;
        let mut text = unannotated(declared);
        let mut ends_with = |flag: &str| text.strip_suffix(flag).map(|before| text = before).is_some();
        let [update_now, default_now, auto_increment] =
            [UPDATE_NOW, DEFAULT_NOW, AUTO_INCREMENT].map(&mut ends_with);
        let declared_type = DeclaredType::named(text);
        let mut rest: Annotations = annotations(declared).collect();
        let mut generated =
            |name, is_stored| rest.remove(name).map(|expression| Generated { expression, is_stored });
        let generated = generated(STORED, true).or_else(|| generated(VIRTUAL, false));
        let stronger = take(&mut rest, STRENGTH, |text| {
            let known = STRENGTHS.iter().find(|(_, own)| *own == text);
            known.map(|(stronger, _)| *stronger).filter(|_| *collation == Collation::ContractingAiCi)
        });
        Column {
            name: name.clone(),
            column_type: *column_type,
            collation: stronger.unwrap_or(*collation),
            nullable: *nullable,
            default: default.clone(),
            default_expression: rest.remove(DEFAULT),
            default_now,
            update_now,
            auto_increment,
            generated,
            is_hidden: rest.remove(HIDDEN).is_some(),
            is_invisible: rest.remove(INVISIBLE).is_some(),
            is_spread: rest.remove(SPREAD).is_some(),
            srid: take(&mut rest, SRID, |text| text.parse().ok()),
            comment: comment.clone(),
            since: *since,
            initial: initial.clone(),
            remainder: ColumnRemainder {
                spelling: (declared_type.to_string() != text).then(|| text.into()),
                annotations: rest,
            },
            declared_type,
        }
    }

    fn to_old(&self) -> OldColumn {
        self.to_old_with(self.remainder.annotations.clone())
    }
}

impl Column {
    /// Encodes it with these further annotations.
    pub(super) fn to_old_with(&self, mut all: Annotations) -> OldColumn {
        let Column {
            name,
            column_type,
            declared_type,
            collation,
            nullable,
            default,
            default_expression,
            default_now,
            update_now,
            auto_increment,
            generated,
            is_hidden,
            is_invisible,
            is_spread,
            srid,
            comment,
            since,
            initial,
            remainder,
        } = self;
        let strength = STRENGTHS.iter().find(|(own, _)| own == collation);
        let own = [
            default_expression.clone().map(|text| (DEFAULT, text)),
            generated.clone().map(|it| (if it.is_stored { STORED } else { VIRTUAL }, it.expression)),
            is_hidden.then(|| (HIDDEN, String::new())),
            is_invisible.then(|| (INVISIBLE, String::new())),
            is_spread.then(|| (SPREAD, String::new())),
            srid.map(|srid| (SRID, srid.to_string())),
            strength.map(|&(_, text)| (STRENGTH, text.to_owned())),
        ];
        all.extend(own.into_iter().flatten().map(|(name, value)| (name.to_owned(), value)));
        let spelling =
            remainder.spelling.as_deref().filter(|text| DeclaredType::named(text) == *declared_type);
        let mut text = spelling.map_or_else(|| declared_type.to_string(), str::to_owned);
        text.extend([
            when(*auto_increment, AUTO_INCREMENT),
            when(*default_now, DEFAULT_NOW),
            when(*update_now, UPDATE_NOW),
        ]);
        OldColumn {
            name: name.clone(),
            column_type: *column_type,
            collation: if strength.is_some() { Collation::ContractingAiCi } else { *collation },
            nullable: *nullable,
            default: default.clone(),
            initial: initial.clone(),
            since: *since,
            declared: annotated(text, &all),
            comment: comment.clone(),
        }
    }
}

/// Removes an annotation or a section, if its value can be read.
pub(super) fn take<T>(all: &mut Annotations, name: &str, read: impl FnOnce(&str) -> Option<T>) -> Option<T> {
    let value = read(all.get(name)?)?;
    all.remove(name);
    Some(value)
}
