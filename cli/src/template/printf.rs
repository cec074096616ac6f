//! `printf`. The library formats one verb at a time, because the verb decides whether a duration is a number, and
//! because the size of the result must be checked while it grows.

use std::sync::LazyLock;

use gotmpl::Value as Operand;

use super::limits::{Limit, MAX_WIDTH, StepBudget};
use super::value::Value;
use super::{Error, Result};

/// The library offers its `printf` only to templates.
static ONE_VERB: LazyLock<gotmpl::Template> = LazyLock::new(|| {
    gotmpl::Template::new("printf")
        .parse("{{printf (index . 0) (index . 1)}}")
        .expect("the constant template is valid")
});

/// A run of [`ONE_VERB`] takes about as long as these steps.
const STEPS_OF_VERB: usize = 10;

pub(super) fn printf(format: &str, args: &[Value], budget: &mut StepBudget) -> Result<String> {
    budget.spend(format.len())?;
    let (mut text, mut rest) = (String::new(), format);
    let (mut next, mut is_reordered) = (0, false);
    while let Some((literal, directive)) = rest.split_once('%') {
        text += literal;
        let after = directive.trim_start_matches(|char| "+-# .*[]0123456789".contains(char));
        let mut chars = after.chars();
        let verb = chars.next().unwrap_or('%');
        rest = chars.as_str();
        let flags = &directive[..directive.len() - after.len()];
        is_reordered |= flags.contains('[');
        let part = match (resolve_flags(flags, args, &mut next), args.get(next)) {
            _ if verb == '%' => "%".to_owned(),
            (None, _) => format!("%!{verb}(BADINDEX)"),
            (_, None) => format!("%!{verb}(MISSING)"),
            (Some(flags), Some(value)) => {
                next += 1;
                budget.spend(STEPS_OF_VERB + value.steps())?;
                format_verb(&flags, verb, value)?
            }
        };
        budget.append(&mut text, &part)?;
    }
    text += rest;
    if !is_reordered && next < args.len() {
        let extra = args[next..]
            .iter()
            .map(|value| format!("{}={value}", value.type_name()));
        text += &format!("%!(EXTRA {})", Vec::from_iter(extra).join(", "));
    }
    Ok(text)
}

/// Replaces `*` with its argument, and moves `next` to the argument that `[N]` names.
fn resolve_flags(flags: &str, args: &[Value], next: &mut usize) -> Option<String> {
    let (mut resolved, mut chars) = (String::new(), flags.chars());
    while let Some(char) = chars.next() {
        match char {
            '[' => {
                let (number, rest) = chars.as_str().split_once(']')?;
                *next = number.parse::<usize>().ok()?.checked_sub(1)?;
                chars = rest.chars();
            }
            '*' => {
                resolved += &args.get(*next)?.whole_number()?.to_string();
                *next += 1;
            }
            _ => resolved.push(char),
        }
    }
    Some(resolved)
}

fn format_verb(flags: &str, verb: char, value: &Value) -> Result<String> {
    let fits = |digits: &str| {
        digits.is_empty() || digits.parse().is_ok_and(|width: usize| width <= MAX_WIDTH)
    };
    if !flags.split(|char: char| !char.is_ascii_digit()).all(fits) {
        return Err(Error::Limit(Limit::Width));
    }
    let operand = match (value, value.whole_number()) {
        (Value::Nil, _) => Operand::Nil,
        (Value::Bool(flag), _) => Operand::Bool(*flag),
        (Value::Float(number), _) => Operand::Float(*number),
        (_, Some(number)) if matches!(value, Value::Int(_)) || !"vsqxX".contains(verb) => {
            i64::try_from(number).map_or(Operand::Uint(number as u64), Operand::Int)
        }
        _ => Operand::String(value.to_string().into()),
    };
    let directive = Operand::String(format!("%{flags}{verb}").into());
    Ok(ONE_VERB.execute_to_string(&Operand::List([directive, operand].into()))?)
}
