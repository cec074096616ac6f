//! Runs a parsed template.

use gotmpl::TemplateError;
use gotmpl::parse::{BranchNode, Expr, ListNode, Node, Number, PipeNode, SmolStr, TemplateNode};

use super::limits::{Limit, MAX_DEPTH, StepBudget, check_text_size};
use super::value::Value;
use super::{Error, LABELS, Result, functions, times};

/// Returns the output with a newline. The functions in `ignored` return their first argument.
pub(super) fn evaluate(
    template: &gotmpl::Template,
    dot: &Value,
    ignored: &[&str],
    budget: &mut StepBudget,
) -> Result<String> {
    let Some(body) = template.lookup(template.name()) else {
        // The library does not list a template that prints only white space.
        let mut output = String::new();
        budget.append(
            &mut output,
            &template.execute_to_string(&gotmpl::Value::Nil)?,
        )?;
        return Ok(output + "\n");
    };
    let mut evaluator = Evaluator {
        template,
        ignored,
        budget,
        variables: Vec::new(),
        depth: 0,
        output: String::new(),
    };
    evaluator.body(body, dot)?;
    Ok(evaluator.output + "\n")
}

struct Evaluator<'a> {
    template: &'a gotmpl::Template,
    ignored: &'a [&'a str],
    budget: &'a mut StepBudget,
    /// The innermost declaration is last.
    variables: Vec<(SmolStr, Value)>,
    depth: usize,
    output: String,
}

#[derive(PartialEq)]
enum BlockEnd {
    Reached,
    Break,
    Continue,
}

impl Evaluator<'_> {
    /// A template does not see the variables of its caller.
    fn body(&mut self, body: &ListNode, dot: &Value) -> Result<()> {
        let outer = std::mem::replace(&mut self.variables, vec![("$".into(), dot.clone())]);
        if self.block(body, dot)? != BlockEnd::Reached {
            return Err(Error::Invalid("break and continue need a range".to_owned()));
        }
        self.variables = outer;
        Ok(())
    }

    fn block(&mut self, list: &ListNode, dot: &Value) -> Result<BlockEnd> {
        if self.depth > MAX_DEPTH {
            return Err(Error::Limit(Limit::Depth));
        }
        self.depth += 1;
        let mut end = BlockEnd::Reached;
        for node in &list.nodes {
            end = self.node(node, dot)?;
            if end != BlockEnd::Reached {
                break;
            }
        }
        self.depth -= 1;
        Ok(end)
    }

    fn node(&mut self, node: &Node, dot: &Value) -> Result<BlockEnd> {
        self.budget.spend(1)?;
        match node {
            Node::Text(text) => self.budget.append(&mut self.output, &text.text)?,
            Node::Action(action) => {
                let value = self.pipeline(&action.pipe, dot)?;
                if action.pipe.decl.is_empty() {
                    self.budget.spend(value.steps())?;
                    self.budget.append(&mut self.output, &value.printed())?;
                }
            }
            Node::If(branch) | Node::With(branch) => {
                let declared = self.variables.len();
                let value = self.pipeline(&branch.pipe, dot)?;
                let end = match node {
                    _ if !value.is_true() => self.else_block(branch, dot),
                    Node::With(_) => self.block(&branch.body, &value),
                    _ => self.block(&branch.body, dot),
                };
                self.variables.truncate(declared);
                return end;
            }
            Node::Range(branch) => return self.range(branch, dot),
            Node::List(list) => return self.block(list, dot),
            Node::Break(_) => return Ok(BlockEnd::Break),
            Node::Continue(_) => return Ok(BlockEnd::Continue),
            Node::Template(call) => self.include(call, dot)?,
            Node::Define(_) => {}
        }
        Ok(BlockEnd::Reached)
    }

    fn else_block(&mut self, branch: &BranchNode, dot: &Value) -> Result<BlockEnd> {
        let body = branch.else_body.as_ref();
        body.map_or(Ok(BlockEnd::Reached), |body| self.block(body, dot))
    }

    fn include(&mut self, call: &TemplateNode, dot: &Value) -> Result<()> {
        let Some(body) = self.template.lookup(&call.name) else {
            return Err(TemplateError::UndefinedTemplate(call.name.to_string()).into());
        };
        let dot = match &call.pipe {
            Some(pipe) => self.pipeline(pipe, dot)?,
            None => dot.clone(),
        };
        self.body(body, &dot)
    }

    fn range(&mut self, branch: &BranchNode, dot: &Value) -> Result<BlockEnd> {
        let value = self.commands(&branch.pipe, dot)?;
        let positions = (0..).map(Value::Int);
        let entries: Box<dyn Iterator<Item = (Value, Value)>> = match &value {
            Value::Nil => Box::new(std::iter::empty()),
            Value::Int(count) => Box::new(positions.zip((0..*count).map(Value::Int))),
            Value::List(items) => Box::new(positions.zip(items.iter().cloned())),
            Value::Object(object) => {
                let keys = object.entries.keys().cloned().map(Value::Text);
                Box::new(keys.zip(object.entries.values().cloned()))
            }
            other => return Err(other.mismatch("list, map or int")),
        };
        let mut entries = entries.peekable();
        if entries.peek().is_none() {
            return self.else_block(branch, dot);
        }
        let declared = self.variables.len();
        for (key, item) in entries {
            self.budget.spend(1)?;
            self.bind(&branch.pipe, &[&key, &item])?;
            let end = self.block(&branch.body, &item)?;
            self.variables.truncate(declared);
            if end == BlockEnd::Break {
                break;
            }
        }
        Ok(BlockEnd::Reached)
    }

    /// Gives the variables of a pipeline the last of these values.
    fn bind(&mut self, pipe: &PipeNode, values: &[&Value]) -> Result<()> {
        for (name, &value) in pipe.decl.iter().rev().zip(values.iter().rev()) {
            if pipe.is_assign
                && let Some(position) = self.find_variable(name)?
            {
                self.variables[position].1 = value.clone();
            } else {
                self.variables.push((name.clone(), value.clone()));
            }
        }
        Ok(())
    }

    fn find_variable(&mut self, name: &SmolStr) -> Result<Option<usize>> {
        let found = self.variables.iter().rposition(|(known, _)| known == name);
        self.budget
            .spend(self.variables.len() - found.unwrap_or(0))?;
        Ok(found)
    }

    fn pipeline(&mut self, pipe: &PipeNode, dot: &Value) -> Result<Value> {
        let value = self.commands(pipe, dot)?;
        self.bind(pipe, &[&value])?;
        Ok(value)
    }

    fn commands(&mut self, pipe: &PipeNode, dot: &Value) -> Result<Value> {
        let mut piped = None;
        for (head, args) in pipe
            .commands
            .iter()
            .filter_map(|command| command.args.split_first())
        {
            let value = self.command(head, args, piped, dot)?;
            if let Value::Text(text) = &value {
                check_text_size(text.len())?;
            }
            piped = Some(value);
        }
        Ok(piped.unwrap_or(Value::Nil))
    }

    fn command(
        &mut self,
        head: &Expr,
        args: &[Expr],
        piped: Option<Value>,
        dot: &Value,
    ) -> Result<Value> {
        // `and` and `or` do not evaluate the arguments after the deciding one.
        let deciding = match head {
            Expr::Identifier(_, name) if name == "and" || name == "or" => Some(name == "or"),
            _ => None,
        };
        self.budget.spend(1)?;
        let mut values = Vec::new();
        for arg in args {
            let value = self.expression(arg, &[], dot)?;
            if deciding == Some(value.is_true()) {
                return Ok(value);
            }
            values.push(value);
        }
        values.extend(piped);
        if deciding.is_some() {
            return values.pop().ok_or_else(|| {
                Error::Invalid("a logical function is missing its arguments".to_owned())
            });
        }
        self.expression(head, &values, dot)
    }

    fn expression(&mut self, expression: &Expr, args: &[Value], dot: &Value) -> Result<Value> {
        self.budget.spend(1)?;
        let mut value = match expression {
            Expr::Identifier(_, name) => {
                return match args.first() {
                    Some(first) if self.ignored.contains(&name.as_str()) => Ok(first.clone()),
                    _ => functions::call(name, args, self.budget),
                };
            }
            Expr::Dot(_) | Expr::Field(..) => dot.clone(),
            Expr::Variable(_, name, _) => match self.find_variable(name)? {
                Some(position) => self.variables[position].1.clone(),
                None => return Err(TemplateError::UndefinedVariable(name.to_string()).into()),
            },
            Expr::Chain(_, inner, _) => self.expression(inner, &[], dot)?,
            Expr::Pipe(_, pipe) => self.pipeline(pipe, dot)?,
            Expr::String(_, text) => Value::Text(text.clone()),
            Expr::Number(_, Number::Int(number)) => Value::Int((*number).into()),
            Expr::Number(_, Number::Uint(number)) => Value::Int((*number).into()),
            Expr::Number(_, Number::Float(number)) => Value::Float(*number),
            Expr::Bool(_, flag) => Value::Bool(*flag),
            Expr::Nil(_) => Value::Nil,
        };
        if let Expr::Field(_, path) | Expr::Variable(_, _, path) | Expr::Chain(_, _, path) =
            expression
            && let Some((last, parents)) = path.split_last()
        {
            for name in parents {
                value = self.field(&value, name, &[])?;
            }
            return self.field(&value, last, args);
        }
        if !args.is_empty() {
            return Err(value.mismatch("function"));
        }
        Ok(value)
    }

    /// Reads a field or a key, or calls a method.
    fn field(&mut self, value: &Value, name: &str, args: &[Value]) -> Result<Value> {
        self.budget.spend(1)?;
        let missing = || Error::MissingField(name.to_owned());
        match (value, args) {
            (Value::Nil, _) => Ok(Value::Nil),
            (Value::Time(time), _) => {
                self.budget.spend(value.steps())?;
                times::time_method(*time, name, args, self.budget)
            }
            (Value::Object(row), [key]) if name == "Label" => {
                functions::index(row.get(LABELS).ok_or_else(missing)?, key)
            }
            (Value::Object(object), []) => {
                let default = object.is_map.then_some(Value::Nil);
                object.get(name).cloned().or(default).ok_or_else(missing)
            }
            (Value::Duration { .. }, []) => times::duration_method(value, name),
            (Value::Object(_) | Value::Duration { .. }, _) => {
                Err(Error::Invalid(format!(".{name} takes no arguments")))
            }
            _ => Err(Error::Invalid(format!(
                "a value of type {} has no field {name}",
                value.type_name()
            ))),
        }
    }
}
