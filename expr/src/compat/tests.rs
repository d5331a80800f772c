use twofold_proto::{
    collation::{Collation, Collator},
    stored_program::{ProgramKey, ProgramKind},
};

use super::{
    collation::{self, Coercibility, Coercibility::*, Folding},
    expression::Expr,
    group::{Accumulator, Aggregate, Grouping, Groups},
    program::{Output, Program},
    released::Released,
};
use crate::{
    aggregate::AggregateKind,
    collator::{Derivation, binary_of},
    expression::{Binary, Context, Function, named_function::NamedFunction, tree},
    types::SqlType,
    value::Datum,
};

const TEXT: Expr = Expr::Column(0, SqlType::Varchar(9));

#[test]
fn the_strongest_reason_decides() {
    let (ai, general, binary) = (Collation::AiCi, Collation::GeneralCi, Collation::Binary);
    let all = [
        Ignorable,
        Coercible,
        Implicit(ai),
        Implicit(general),
        Implicit(binary),
        Mixed(ai, general),
        Explicit(ai),
    ];
    for a in all {
        for b in all {
            let both = a.and(b).unwrap();
            assert!(both == b.and(a).unwrap() || matches!(both, Mixed(..)), "{a:?} {b:?}");
        }
    }
    assert_eq!(Coercible.and(Implicit(ai)), Ok(Implicit(ai)));
    assert_eq!(Implicit(ai).and(Implicit(binary)), Ok(Implicit(binary)));
    assert_eq!(Implicit(ai).and(Implicit(general)), Ok(Mixed(ai, general)));
    assert_eq!(Explicit(general).and(Mixed(ai, general)), Ok(Explicit(general)));
    assert_eq!(Explicit(ai).and(Explicit(general)).unwrap_err().number(), 1267);
}

#[test]
fn names_are_known_by_each_other() {
    for known in collation::ALL.iter().filter(|known| known.charset != "binary") {
        let found = collation::by_name(known.name).unwrap();
        assert_eq!((collation::name(found), collation::charset(found).name), (known.name, known.charset));
        assert_eq!(found.compare("a", "a ").is_eq(), known.pads, "{}", known.name);
    }
    assert_eq!(collation::by_name("binary"), Ok(Collation::Binary));
    for missing in ["utf8mb4_swedish_ci", "utf8mb4_0900_as_cs"] {
        assert_eq!(collation::by_name(missing).unwrap_err().number(), 1235);
    }
}

#[test]
fn the_released_type_holds_every_derivation() {
    let viewed = |derivation| Coercibility::of(&derivation).current();
    for a in Collator::ALL {
        use Derivation::{Coercible, Explicit, Ignorable, Implicit, Mixed};
        for derivation in [Ignorable, Coercible(None), Coercible(Some(a)), Implicit(a), Explicit(a)] {
            assert_eq!(viewed(derivation), derivation);
        }
        assert_eq!(Coercibility::of(&Implicit(a)).collation(Collation::Binary), a.base());
        for b in Collator::ALL {
            let both = Implicit(a).and(Implicit(b)).unwrap();
            assert_eq!(matches!(viewed(both), Mixed(..)), matches!(both, Mixed(..)), "{both:?}");
            if let Mixed(first, second) = both {
                assert!(matches!(viewed(Mixed(binary_of(first), second)), Mixed(..)), "{both:?}");
            }
        }
    }
}

#[test]
fn an_expression_keeps_its_collation() {
    let key = TEXT.current().sort_key_by(Collator::AS_CS);
    assert_eq!(Expr::of(&key).sorted(), (&TEXT, Collation::AiCi));
    assert_eq!(Expr::of(&key).current(), key);
    let equal = Expr::binary(Binary::Equal, TEXT, Expr::Constant("A".into(), SqlType::Varchar(1)));
    let holds = |expr: &Expr| expr.holds(&["a".into()], &Context::default()).unwrap();
    assert!(!holds(&equal) && holds(&equal.collated(Some(Collation::AiCi))));
}

#[test]
fn calls_survive_the_released_view() {
    let size = tree::Expr::Constant(Datum::Double(2048.0), SqlType::Double);
    let named = NamedFunction::call_of("format_bytes", vec![size]);
    let released = Expr::of(&named);
    assert_eq!(released.current(), named);
    assert_eq!(released.evaluate(&[], &Context::default()), Ok("2.00 KiB".into()));

    let stored =
        Expr::stored_call(&ProgramKey::new(ProgramKind::Function, "d", "f"), SqlType::Date, vec![TEXT]);
    assert!(
        matches!(stored, Expr::Call(Function::Stored, _))
            && stored.calls_stored()
            && !released.calls_stored()
    );
    assert_eq!(stored.bound_type(), SqlType::Date);
    let argument = stored.part(|call| if let tree::Expr::Awaited(_, list) = call { &list[0] } else { call });
    assert_eq!(argument, &TEXT);
}

#[test]
fn groups_and_programs_work_through_their_views() {
    let (kind, collation) = (AggregateKind::Count, Collation::Binary);
    let count = Aggregate { kind, argument: None, distinct: false, collation, concat: None };
    let grouping =
        Grouping { keys: vec![(TEXT, Folding::Collation(Collation::AiCi))], aggregates: vec![count.clone()] };
    let (mut groups, mut total, context) =
        (Groups::new(&grouping), Accumulator::new(&count), Context::default());
    for text in ["a", "b", "A"] {
        groups.add(&[text.into()], &context).unwrap();
        total.add(&[text.into()], &context).unwrap();
    }
    assert_eq!(groups.take_final(0..2, &context).unwrap().row(0), ["a".into(), Datum::Int(2)]);
    assert_eq!(total.take_final(&context), Ok(Datum::Int(3)));

    let program = Program {
        columns: vec![(0, SqlType::Varchar(9))],
        filter: Vec::new(),
        key_filters: Vec::new(),
        joins: Vec::new(),
        output: Output::Groups(grouping.clone()),
        strict: false,
    };
    let mut bytes = Vec::new();
    program.encode(&mut bytes);
    assert_eq!(Program::decode(&bytes), Ok(program));
}
