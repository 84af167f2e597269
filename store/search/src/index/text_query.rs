//! The part of a search that the index can evaluate.

use super::{IndexSegment, SegmentUids, SignatureSource};
use crate::MessageMatcher;

/// Texts that every match of a search contains. In the constructors, `None` stands for a condition
/// that excludes no message by its signature, such as a negation or a flag.
#[derive(Debug)]
pub struct TextQuery<'m>(QueryNode<'m>);

#[derive(Debug)]
enum QueryNode<'m> {
    Text(&'m MessageMatcher),
    All(Vec<TextQuery<'m>>),
    Any(Vec<TextQuery<'m>>),
}

impl<'m> TextQuery<'m> {
    /// Query for one search key; `None` if its text is too short to have an n-gram.
    pub fn text(matcher: &'m MessageMatcher) -> Option<Self> {
        (!matcher.ngrams().is_empty()).then_some(TextQuery(QueryNode::Text(matcher)))
    }

    /// Conjunction.
    pub fn all(parts: impl Iterator<Item = Option<Self>>) -> Option<Self> {
        let parts: Vec<Self> = parts.flatten().collect();
        (!parts.is_empty()).then_some(TextQuery(QueryNode::All(parts)))
    }

    /// Disjunction.
    pub fn any(parts: impl Iterator<Item = Option<Self>>) -> Option<Self> {
        Some(TextQuery(QueryNode::Any(parts.collect::<Option<_>>()?)))
    }

    /// Number of texts that are looked up in the signatures from `source`.
    pub fn lookups(&self, source: SignatureSource) -> usize {
        match &self.0 {
            QueryNode::Text(matcher) => usize::from(source.is_searched_by(matcher)),
            QueryNode::All(parts) | QueryNode::Any(parts) => {
                parts.iter().map(|part| part.lookups(source)).sum()
            }
        }
    }

    /// Removes the messages that cannot match. Messages that are not in the segment are kept.
    pub fn narrow(&self, segment: &IndexSegment, uids: &mut SegmentUids) {
        match &self.0 {
            QueryNode::Text(matcher) => segment.narrow(matcher, uids),
            QueryNode::All(parts) => parts.iter().for_each(|part| part.narrow(segment, uids)),
            QueryNode::Any(parts) => {
                let mut found = uids.cleared();
                for part in parts {
                    let mut of_part = uids.clone();
                    part.narrow(segment, &mut of_part);
                    found.unite(&of_part);
                }
                *uids = found;
            }
        }
    }
}
