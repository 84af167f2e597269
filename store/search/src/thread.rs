//! Threads of messages: REFERENCES and ORDEREDSUBJECT of RFC 5256 §3.
//!
//! Message IDs and subjects are passed as [`ThreadingHash`]es, so that a hundred thousand messages
//! take a few megabytes. The algorithms use tables and loops, so the cost is linear in both thread
//! depth and number of references.

use std::{
    collections::{HashMap, hash_map::Entry},
    hash::{BuildHasher as _, BuildHasherDefault, Hasher, RandomState},
};

use mailrook_mime::BaseSubject;
use mailrook_types::Timestamp;

use crate::collation_key;

/// Hash of a message ID or subject, valid within one process. Equal texts have equal hashes, and an
/// attacker cannot construct collisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ThreadingHash(u64);

/// Source of [`ThreadingHash`]es that can be compared with each other.
#[derive(Clone, Debug, Default)]
pub struct ThreadingHasher(RandomState);

impl ThreadingHasher {
    /// Hashes a message id.
    pub fn hash_message_id(&self, id: &[u8]) -> ThreadingHash {
        ThreadingHash(self.0.hash_one(id))
    }

    /// Hashes a base subject without regard to case; `None` for an empty one.
    pub fn hash_subject(&self, subject: &BaseSubject) -> Option<ThreadingHash> {
        (!subject.text.is_empty()).then(|| self.hash_message_id(&collation_key(&subject.text)))
    }
}

/// Properties of a message that threading uses.
#[derive(Clone, Debug)]
pub struct ThreadableMessage {
    /// Message-ID, if there is one.
    pub id: Option<ThreadingHash>,
    /// Message IDs of the ancestors, oldest first. For a long chain, the first and the last few are
    /// sufficient.
    pub references: Box<[ThreadingHash]>,
    /// Sent date, or the time of receipt if there is none (RFC 5256 §2.2).
    pub sent: Timestamp,
    /// Base subject; `None` where that is empty.
    pub subject: Option<ThreadingHash>,
    /// True if the subject is that of a reply or a forwarded message.
    pub is_reply: bool,
}

/// Message threads, as trees with sorted branches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageThreads {
    /// Number of messages. Nodes with higher numbers are placeholders for missing messages.
    messages: usize,
    /// Start index of each node's children in `children`. The roots are stored as the children of
    /// the last node.
    starts: Vec<u32>,
    children: Vec<ThreadNode>,
}

/// Node of a thread: a message, or a placeholder for a missing message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ThreadNode(u32);

impl MessageThreads {
    /// First message of each thread.
    pub fn roots(&self) -> &[ThreadNode] {
        let root = self.starts.len().saturating_sub(2);
        self.children(ThreadNode(node_index(root)))
    }

    /// Returns the replies to a message. A placeholder for a missing message has at least two.
    pub fn children(&self, node: ThreadNode) -> &[ThreadNode] {
        let node = node.0 as usize;
        match (self.starts.get(node), self.starts.get(node + 1)) {
            (Some(start), Some(end)) => &self.children[*start as usize..*end as usize],
            _ => &[],
        }
    }

    /// Returns the message's index in the input; `None` for a placeholder, which only has replies.
    pub fn message_index(&self, node: ThreadNode) -> Option<usize> {
        let message = node.0 as usize;
        (message < self.messages).then_some(message)
    }
}

/// Builds threads by ORDEREDSUBJECT: messages with the same base subject are replies to the first of them.
pub fn build_threads_by_subject(messages: &[&ThreadableMessage]) -> MessageThreads {
    let mut forest = ThreadBuilder::new(messages);
    let mut firsts: NodesByHash<Option<ThreadingHash>> = HashMap::default();
    for &message in &forest.by_date {
        match firsts.entry(messages[message as usize].subject) {
            Entry::Occupied(first) => forest.parents[message as usize] = *first.get(),
            Entry::Vacant(first) => {
                first.insert(message);
            }
        }
    }
    forest.into_threads()
}

/// Builds threads by REFERENCES: from the ids that messages refer to, and then from their subjects.
pub fn build_threads_by_references(messages: &[&ThreadableMessage]) -> MessageThreads {
    let mut forest = ThreadBuilder::new(messages);
    link_references(&mut forest);
    prune_missing_messages(&mut forest);
    merge_by_subject(&mut forest);
    forest.into_threads()
}

/// Nodes by message ID or subject.
type NodesByHash<K = ThreadingHash> = HashMap<K, u32, BuildHasherDefault<IdentityHasher>>;

/// Hasher for [`ThreadingHash`]es, which are keyed hashes already.
#[derive(Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 ^= hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// Sentinel parent index of a root node.
const NO_PARENT: u32 = u32::MAX;

/// Threads under construction. Nodes are the messages by index, followed by placeholders for
/// missing messages.
struct ThreadBuilder<'m> {
    messages: &'m [&'m ThreadableMessage],
    /// The messages sorted by sent date. Ties keep their input order.
    by_date: Vec<u32>,
    parents: Vec<u32>,
}

/// Converts a node's number to 32 bits, which are enough: a mailbox has at most 10,000,000 messages, and a message 50
/// references.
fn node_index(node: usize) -> u32 {
    u32::try_from(node).unwrap_or(NO_PARENT)
}

impl ThreadBuilder<'_> {
    fn new<'m>(messages: &'m [&'m ThreadableMessage]) -> ThreadBuilder<'m> {
        let dates = messages.iter().map(|message| message.sent);
        let mut dated: Vec<(Timestamp, u32)> = dates.zip(0..).collect();
        dated.sort_unstable();
        ThreadBuilder {
            messages,
            by_date: dated.iter().map(|(_, message)| *message).collect(),
            parents: vec![NO_PARENT; messages.len()],
        }
    }

    /// Adds a node for a missing message.
    fn add_missing(&mut self) -> u32 {
        self.parents.push(NO_PARENT);
        node_index(self.parents.len() - 1)
    }

    fn is_missing(&self, node: u32) -> bool {
        node as usize >= self.messages.len()
    }

    /// Sorts all branches by date (step 6). A placeholder is sorted by its first child.
    fn into_threads(self) -> MessageThreads {
        let nodes = self.parents.len();
        let mut order = Vec::with_capacity(nodes);
        let mut is_placed = vec![false; nodes];
        for &message in &self.by_date {
            let parent = self.parents[message as usize];
            if parent != NO_PARENT
                && self.is_missing(parent)
                && !std::mem::replace(&mut is_placed[parent as usize], true)
            {
                order.push(parent);
            }
            order.push(message);
        }
        // The parent of roots is the node behind all others.
        let parent = |node: u32| match self.parents[node as usize] {
            NO_PARENT => nodes,
            parent => parent as usize,
        };
        let mut starts = vec![0_u32; nodes + 2];
        for node in &order {
            starts[parent(*node) + 1] += 1;
        }
        let mut sum = 0;
        for start in &mut starts {
            sum += *start;
            *start = sum;
        }
        let mut ends = starts.clone();
        let mut children = vec![ThreadNode(0); order.len()];
        for node in &order {
            let end = &mut ends[parent(*node)];
            children[*end as usize] = ThreadNode(*node);
            *end += 1;
        }
        MessageThreads { messages: self.messages.len(), starts, children }
    }
}

/// Links messages with their parents (step 1).
///
/// The RFC processes messages one by one, and undoes links that were only inferred. Here, each
/// message's own parent link is added first, and links inferred from other messages' references
/// afterwards: the result is the same, but no link is ever undone. Links therefore only join trees,
/// and a link that would create a cycle is detected immediately.
fn link_references(forest: &mut ThreadBuilder<'_>) {
    let messages = forest.messages;
    let mut nodes: NodesByHash = HashMap::default();
    nodes.reserve(messages.len());
    for (message, known) in (0..).zip(messages) {
        if let Some(id) = known.id {
            // Several messages may have the same id: the first one keeps it.
            nodes.entry(id).or_insert(message);
        }
    }
    let mut trees = DisjointSets((0..node_index(messages.len())).collect());
    let mut node_of =
        |forest: &mut ThreadBuilder<'_>, trees: &mut DisjointSets, id: ThreadingHash| {
            *nodes.entry(id).or_insert_with(|| {
                let missing = forest.add_missing();
                trees.0.push(missing);
                missing
            })
        };
    for (message, known) in (0..).zip(messages) {
        if let Some(parent) = known.references.last() {
            let parent = node_of(forest, &mut trees, *parent);
            if trees.union(message, parent) {
                forest.parents[message as usize] = parent;
            }
        }
    }
    for (message, known) in (0..).zip(messages) {
        for pair in known.references.windows(2) {
            let parent = node_of(forest, &mut trees, pair[0]);
            let child = node_of(forest, &mut trees, pair[1]);
            // A message without references is a reply to none, unless a later message refers to it.
            let is_open = match messages.get(child as usize) {
                Some(known) => known.references.is_empty() && child < message,
                None => true,
            };
            if is_open && forest.parents[child as usize] == NO_PARENT && trees.union(child, parent)
            {
                forest.parents[child as usize] = parent;
            }
        }
    }
}

/// Union-find structure with one set per tree. Each node points to another node of its tree, and
/// the representative to itself.
struct DisjointSets(Vec<u32>);

impl DisjointSets {
    /// Merges two trees. Returns false if they are already the same tree.
    fn union(&mut self, one: u32, other: u32) -> bool {
        let (one, other) = (self.find(one), self.find(other));
        self.0[one as usize] = other;
        one != other
    }

    fn find(&mut self, mut node: u32) -> u32 {
        while self.0[node as usize] != node {
            let next = self.0[node as usize];
            // Halves the path for the next search.
            self.0[node as usize] = self.0[next as usize];
            node = next;
        }
        node
    }
}

/// Removes the placeholders for missing messages, and promotes their children (steps 2 and 3). A
/// placeholder at the root is kept if it has several children.
fn prune_missing_messages(forest: &mut ThreadBuilder<'_>) {
    let messages = forest.messages.len();
    // Nearest real message above each missing one, or else the missing one at the root.
    let mut above: Vec<u32> = vec![NO_PARENT; forest.parents.len()];
    let mut way = Vec::new();
    for missing in messages..forest.parents.len() {
        let mut node = node_index(missing);
        let end = loop {
            if !forest.is_missing(node) {
                break node;
            }
            if above[node as usize] != NO_PARENT {
                break above[node as usize];
            }
            way.push(node);
            match forest.parents[node as usize] {
                NO_PARENT => break node,
                parent => node = parent,
            }
        };
        way.drain(..).for_each(|node| above[node as usize] = end);
    }
    let mut children = vec![0_u32; forest.parents.len()];
    for message in 0..messages {
        let parent = forest.parents[message];
        if parent != NO_PARENT && forest.is_missing(parent) {
            forest.parents[message] = above[parent as usize];
            children[above[parent as usize] as usize] += 1;
        }
    }
    for message in 0..messages {
        let parent = forest.parents[message];
        if parent != NO_PARENT && forest.is_missing(parent) && children[parent as usize] == 1 {
            forest.parents[message] = NO_PARENT;
        }
    }
    forest.parents[messages..].fill(NO_PARENT);
}

/// Joins threads with the same subject (steps 4 and 5).
fn merge_by_subject(forest: &mut ThreadBuilder<'_>) {
    let messages = forest.messages;
    // Roots by date, each with the message that has its subject: itself, or the first one under a missing message.
    let mut roots: Vec<(u32, u32)> = Vec::new();
    let mut is_root = vec![false; forest.parents.len()];
    for &message in &forest.by_date {
        let root = match forest.parents[message as usize] {
            NO_PARENT => message,
            parent if forest.is_missing(parent) => parent,
            _ => continue,
        };
        if !std::mem::replace(&mut is_root[root as usize], true) {
            roots.push((root, message));
        }
    }
    let is_reply = |root: u32| messages.get(root as usize).is_some_and(|root| root.is_reply);
    let mut table: NodesByHash = HashMap::default();
    let subjects = || {
        let subject =
            |(root, first): &(u32, u32)| Some((*root, messages[*first as usize].subject?));
        roots.iter().filter_map(subject)
    };
    for (root, subject) in subjects() {
        let known = table.entry(subject).or_insert(root);
        let is_better = forest.is_missing(root) || (is_reply(*known) && !is_reply(root));
        if !forest.is_missing(*known) && is_better {
            *known = root;
        }
    }
    // Missing messages whose children go to another one.
    let mut merged: HashMap<u32, u32> = HashMap::new();
    for (root, subject) in subjects() {
        let Some(known) = table.get_mut(&subject).filter(|known| **known != root) else {
            continue;
        };
        if forest.is_missing(*known) {
            if forest.is_missing(root) {
                merged.insert(root, *known);
            } else {
                forest.parents[root as usize] = *known;
            }
        } else if is_reply(root) && !is_reply(*known) {
            forest.parents[root as usize] = *known;
        } else {
            let missing = forest.add_missing();
            forest.parents[root as usize] = missing;
            forest.parents[*known as usize] = missing;
            *known = missing;
        }
    }
    if !merged.is_empty() {
        for parent in &mut forest.parents[..messages.len()] {
            if let Some(other) = merged.get(parent) {
                *parent = *other;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use mailrook_mime::extract_base_subject;

    use super::*;

    /// Reads lines of `id: references: subject`, each sent a second after the one before, but for those with a date:
    /// `id@9`.
    fn messages(lines: &[&str]) -> Vec<ThreadableMessage> {
        let hasher = ThreadingHasher::default();
        let message = |(at, line): (i64, &&str)| {
            let mut parts = line.splitn(3, ':').map(str::trim);
            let mut next = || parts.next().unwrap_or_default();
            let (id, references, subject) =
                (next(), next(), extract_base_subject(next().as_bytes()));
            let (id, date) = id.split_once('@').unwrap_or((id, ""));
            let ids = references.split_whitespace();
            ThreadableMessage {
                id: (!id.is_empty()).then(|| hasher.hash_message_id(id.as_bytes())),
                references: ids.map(|id| hasher.hash_message_id(id.as_bytes())).collect(),
                sent: Timestamp::from_secs(date.parse().unwrap_or(at)),
                subject: hasher.hash_subject(&subject),
                is_reply: subject.is_reply,
            }
        };
        (1..).zip(lines).map(message).collect()
    }

    fn each(messages: &[ThreadableMessage]) -> Vec<&ThreadableMessage> {
        messages.iter().collect()
    }

    /// Writes threads as IMAP does, messages numbered from 1.
    fn printed(threads: &MessageThreads) -> String {
        fn print(threads: &MessageThreads, node: ThreadNode, out: &mut String) {
            if let Some(message) = threads.message_index(node) {
                out.push_str(&(message + 1).to_string());
            }
            let children = threads.children(node);
            if let [only] = children {
                out.push(' ');
                return print(threads, *only, out);
            }
            if !children.is_empty() && threads.message_index(node).is_some() {
                out.push(' ');
            }
            list(threads, children, out);
        }
        fn list(threads: &MessageThreads, nodes: &[ThreadNode], out: &mut String) {
            for node in nodes {
                out.push('(');
                print(threads, *node, out);
                out.push(')');
            }
        }
        let mut out = String::new();
        list(threads, threads.roots(), &mut out);
        out
    }

    fn by_references(lines: &[&str]) -> String {
        printed(&build_threads_by_references(&each(&messages(lines))))
    }

    #[test]
    fn rfc_5256_examples() {
        // §4, the THREAD response: (2)(3 6 (4 23)(44 7 96)), in this order of dates.
        let lines = [
            "a::one",
            "b::two",
            "c:b:Re: two",
            "d:b c:Re: two",
            "e:b c d:Re: two",
            "f:b c:Re: two",
            "g:b c f:Re: two",
            "h:b c f g:Re: two",
        ];
        assert_eq!(by_references(&lines), "(1)(2 3 (4 5)(6 7 8))");
        // ((3)(5)): two siblings of a parent that is not there.
        assert_eq!(by_references(&["a:x:Re: s", "b:x:Re: s"]), "((1)(2))");
        // §3, step 1: the fifth message has all others' ids.
        assert_eq!(by_references(&["e:a b c d:s", "b:a:s"]), "(2 1)");
    }

    #[test]
    fn missing_messages_make_room() {
        for (lines, threads) in [
            (&["a:x y z:s"][..], "(1)"),
            // Both lead to x, one over more that is missing.
            (&["a:x y:s", "b:x z w:t", "c:w:u"], "((1)(2)(3))"),
            (&["a::s", "b:a x y:s"], "(1 2)"),
            // A link that only a later message knows of.
            (&["a::s", "b::t", "c:a b:u"], "(1 2 3)"),
            (&["c:a b:u", "a::s", "b::t"], "(2)(3 1)"),
            (&["b:a:s", "", "a::s"], "(2)(3 1)"),
        ] {
            assert_eq!(by_references(lines), threads, "{lines:?}");
        }
    }

    #[test]
    fn circles_and_doubles_do_no_harm() {
        for (lines, threads) in [
            (&["a:a:s"][..], "(1)"),
            (&["a:b:s", "b:a:s"], "(2 1)"),
            (&["a:c:s", "b:a:s", "c:b:s"], "(3 1 2)"),
            (&["a:x y x y:s", "b:y x:s"], "((1)(2))"),
            (&["a::s", "a::t", "b:a:u", "b:a:v"], "(1 (3)(4))(2)"),
            (&["::s", ":a:t", ":a:u"], "(1)((2)(3))"),
        ] {
            assert_eq!(by_references(lines), threads, "{lines:?}");
        }
    }

    #[test]
    fn subjects_join_threads() {
        for (lines, threads) in [
            (&["a::hello", "b::Re: HELLO", "c::[x] hello (fwd)"][..], "(1 (2)(3))"),
            // None is the others' original.
            (&["a::s", "b::s", "c::s"], "((1)(2)(3))"),
            (&["a::Re: s", "b::s"], "(2 1)"),
            (&["a::Re: s", "b::Re: s"], "((1)(2))"),
            (&["a::", "b::", "c::Re:"], "(1)(2)(3)"),
            // Two missing parents become one, and take in who has the same subject.
            (&["a:x:s", "b:x:t", "c:y:Re: s", "d:y:u", "e::s"], "((1)(2)(3)(4)(5))"),
        ] {
            assert_eq!(by_references(lines), threads, "{lines:?}");
        }
    }

    #[test]
    fn threads_and_their_branches_go_by_date() {
        let lines = ["a@9::s", "b@5::t", "c@8:b:t", "d@7:b:t", "e@6:x:u", "f@4:x:u"];
        assert_eq!(by_references(&lines), "((6)(5))(2 (4)(3))(1)");
    }

    #[test]
    fn by_subjects_alone() {
        // RFC 5256 §3, ORDEREDSUBJECT: no answers to answers.
        let lines = ["a::one", "b@9:a:two", "c:a:RE: One", "d::[l] one", "e@0::Two"];
        let threads = build_threads_by_subject(&each(&messages(&lines)));
        assert_eq!(printed(&threads), "(5 2)(1 (3)(4))");
        assert_eq!(printed(&build_threads_by_subject(&[])), "");
        assert_eq!(printed(&build_threads_by_references(&[])), "");
    }

    #[test]
    fn deep_and_wide_threads_take_no_longer_than_they_are() {
        // Quadratic, or by recursion, each would take minutes or the stack.
        let hasher = ThreadingHasher::default();
        let id = |number: u32| hasher.hash_message_id(&number.to_le_bytes());
        let message = |number: u32, references: &[u32]| ThreadableMessage {
            id: Some(id(number)),
            references: references.iter().map(|number| id(*number)).collect(),
            sent: Timestamp(i64::from(number)),
            subject: Some(id(7)),
            is_reply: true,
        };
        const COUNT: u32 = 300_000;
        let depth = |messages: &[ThreadableMessage]| {
            let threads = build_threads_by_references(&each(messages));
            let (mut depth, mut nodes) = (0, threads.roots());
            while let Some(first) = nodes.first() {
                depth += 1;
                nodes = threads.children(*first);
            }
            depth
        };
        let up: Vec<_> = (1..=COUNT).map(|n| message(n, &[n - 1])).collect();
        assert_eq!(depth(&up), COUNT);
        let down: Vec<_> = (1..=COUNT).map(|n| message(n, &[n + 1])).collect();
        assert_eq!(depth(&down), COUNT);
        let missing: Vec<_> =
            (1..=COUNT).map(|n| message(n, &[n + COUNT, n + COUNT + 1, 0])).collect();
        assert_eq!(depth(&missing), 2);
        let alone: Vec<_> = (1..=COUNT).map(|n| message(n, &[])).collect();
        assert_eq!(depth(&alone), 2);
    }
}
