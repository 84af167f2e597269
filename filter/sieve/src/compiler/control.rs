//! Blocks and control commands (RFC 5228 §3, RFC 6609, RFC 5703 §3).

use super::arguments::Arguments;
use super::{Compiled, Compiler};
use crate::ScriptRef;
use crate::bytes::quoted;
use crate::program::{Block, Command, CommandKind, Test, TestKind};
use crate::syntax::Node;

/// Maximum length of an included script's name (RFC 5804 §1.6 asks for 128 characters).
const SCRIPT_NAME_BYTES_MAX: usize = 512;

impl Compiler {
    pub(super) fn top_level(&mut self, nodes: &[Node]) -> Block {
        let requires = nodes.iter().take_while(|node| node.name == "require").count();
        for node in &nodes[..requires] {
            let result = self.require(node);
            self.report(result);
        }
        self.block(&nodes[requires..])
    }

    fn require(&mut self, node: &Node) -> Compiled<()> {
        let mut arguments = Arguments::new(node);
        for (at, name) in arguments.strings("the extensions")? {
            let unknown = || at.problem(unknown_extension(name));
            let extensions = self.available(name).ok_or_else(unknown);
            let extensions = self.report(extensions).unwrap_or_default();
            self.enable(extensions);
        }
        if self.has("notify") && self.has("enotify") {
            return Err(node.at.problem("\"notify\" and \"enotify\" exclude each other"));
        }
        end_simple_command(node, &mut arguments)
    }

    fn block(&mut self, mut nodes: &[Node]) -> Block {
        let mut block = Vec::new();
        while let Some(node) = nodes.first() {
            let mut len = 1;
            let kind = if node.name == "if" {
                len += nodes[1..].iter().take_while(|node| node.name == "elsif").count();
                len += usize::from(nodes.get(len).is_some_and(|node| node.name == "else"));
                Some(self.conditional(&nodes[..len]))
            } else {
                let result = self.command(node);
                self.report(result).flatten()
            };
            let line = node.at.line;
            block.extend(kind.map(|kind| Command { line, kind }));
            nodes = &nodes[len..];
        }
        block
    }

    /// Compiles an `if` with its `elsif`s and `else`.
    fn conditional(&mut self, nodes: &[Node]) -> CommandKind {
        let mut branches = Vec::new();
        let mut is_decided = false;
        for node in nodes {
            let test = self.branch(is_decided, |compiler| {
                let result = compiler.branch_test(node);
                compiler.report(result)
            });
            let constant = test.as_ref().and_then(Test::constant);
            let block = self.branch(is_decided || constant == Some(false), |compiler| {
                compiler.block(node.block.as_deref().unwrap_or_default())
            });
            if !is_decided {
                branches.extend(test.map(|test| (test, block)));
            }
            is_decided |= constant == Some(true);
        }
        CommandKind::If(branches)
    }

    fn branch_test(&mut self, node: &Node) -> Compiled<Test> {
        let mut arguments = Arguments::new(node);
        required_block(node)?;
        if node.name != "else" {
            return self.test(arguments.test()?);
        }
        if node.tests.first().is_some_and(|test| test.name == "if") {
            return Err(node.at.problem("write 'elsif' instead of 'else if'"));
        }
        arguments.end_without_test()?;
        Ok(Test { line: node.at.line, kind: TestKind::Constant(true) })
    }

    /// Compiles a command. Returns `None` for a declaration.
    fn command(&mut self, node: &Node) -> Compiled<Option<CommandKind>> {
        let name = node.name.as_str();
        if let Some(extension) = extension_of_command(name, self.has("notify")) {
            self.need(extension, node.at, name)?;
        }
        match name {
            "foreverypart" => self.for_every_part(node).map(Some),
            "require" => Err(node.at.problem("'require' must come before all other commands")),
            "elsif" | "else" => {
                Err(node.at.problem(format!("'{name}' must follow 'if' or 'elsif'")))
            }
            _ => self.simple_command(node),
        }
    }

    fn simple_command(&mut self, node: &Node) -> Compiled<Option<CommandKind>> {
        let arguments = &mut Arguments::new(node);
        let kind = match node.name.as_str() {
            "stop" => Some(CommandKind::Stop),
            "return" => Some(CommandKind::Return),
            "include" => Some(self.include(arguments)?),
            "break" => Some(self.break_loop(arguments)?),
            "error" => Some(CommandKind::Error(self.text(arguments, "the message")?)),
            "global" => {
                self.need("variables", node.at, "global")?;
                for (at, name) in arguments.strings("the variable names")? {
                    self.declare_global(at, name)?;
                }
                None
            }
            _ => Some(match self.change(arguments)? {
                Some(change) => CommandKind::Change(Box::new(change)),
                None => CommandKind::Action(Box::new(self.action(arguments)?)),
            }),
        };
        end_simple_command(node, arguments)?;
        Ok(kind)
    }

    fn include(&mut self, arguments: &mut Arguments<'_>) -> Compiled<CommandKind> {
        while let Some(tag) = arguments.tag()? {
            if !matches!(tag, "personal" | "global" | "once" | "optional") {
                return Err(arguments.unknown_tag());
            }
        }
        arguments.exclusive(&["personal", "global"])?;
        let name = self.constant(arguments, "the script name")?;
        let is_valid = |name: &&str| {
            (1..=SCRIPT_NAME_BYTES_MAX).contains(&name.len())
                && !name.contains(|character: char| character.is_control() || character == '/')
        };
        let Some(name) = std::str::from_utf8(&name).ok().filter(is_valid) else {
            return Err(arguments.at.problem(format!("invalid script name {}", quoted(&name))));
        };
        let script = ScriptRef { global: arguments.has_tag("global"), name: name.into() };
        if !self.is_unreachable {
            self.script.includes.push(script.clone());
            if !arguments.has_tag("optional") {
                self.script.required_includes.push((arguments.at.line, script.clone()));
            }
        }
        Ok(CommandKind::Include {
            script,
            once: arguments.has_tag("once"),
            optional: arguments.has_tag("optional"),
        })
    }

    fn for_every_part(&mut self, node: &Node) -> Compiled<CommandKind> {
        let arguments = &mut Arguments::new(node);
        let name = self.loop_name(arguments)?;
        arguments.end_without_test()?;
        let nodes = required_block(node)?;
        self.read_body();
        self.loops.push(name);
        let block = self.block(nodes);
        self.loops.pop();
        Ok(CommandKind::ForEveryPart(block))
    }

    fn break_loop(&mut self, arguments: &mut Arguments<'_>) -> Compiled<CommandKind> {
        let name = self.loop_name(arguments)?;
        let outer = self.loops.iter().rev().position(|other| name.is_none() || *other == name);
        outer.map(CommandKind::Break).ok_or_else(|| {
            let named = name.map(|name| format!(" named {}", quoted(&name))).unwrap_or_default();
            arguments.at.problem(format!("'break' is not inside a 'foreverypart'{named}"))
        })
    }

    fn loop_name(&mut self, arguments: &mut Arguments<'_>) -> Compiled<Option<Vec<u8>>> {
        match arguments.tag()? {
            None => Ok(None),
            Some("name") => self.constant(arguments, "the loop name").map(Some),
            Some(_) => Err(arguments.unknown_tag()),
        }
    }

    /// Notes that the script needs more than the header.
    pub(super) fn read_body(&mut self) {
        self.script.needs_body |= !self.is_unreachable;
    }
}

fn unknown_extension(name: &[u8]) -> String {
    match name {
        b"redirect" | b"keep" | b"discard" | b"stop" | b"header" | b"address" | b"size"
        | b"exists" => format!("{} is built in; remove it from 'require'", quoted(name)),
        _ => format!("the extension {} is not supported", quoted(name)),
    }
}

fn extension_of_command(name: &str, has_old_notify: bool) -> Option<&str> {
    Some(match name {
        "fileinto" | "reject" | "ereject" | "vacation" | "include" | "foreverypart"
        | "extracttext" => name,
        "return" | "global" => "include",
        "break" => "foreverypart",
        "error" => "ihave",
        "set" => "variables",
        "setflag" | "addflag" | "removeflag" => "imap4flags",
        "mark" | "unmark" => "imapflags",
        "addheader" | "deleteheader" => "editheader",
        "notify" if !has_old_notify => "enotify",
        "denotify" => "notify",
        _ => return None,
    })
}

fn required_block(node: &Node) -> Compiled<&[Node]> {
    let missing = || node.at.problem(format!("'{}' needs a block in braces", node.name));
    node.block.as_deref().ok_or_else(missing)
}

fn end_simple_command(node: &Node, arguments: &mut Arguments<'_>) -> Compiled<()> {
    arguments.end_without_test()?;
    match node.block {
        Some(_) => Err(node.at.problem(format!("'{}' takes no block; end it with ';'", node.name))),
        None => Ok(()),
    }
}
