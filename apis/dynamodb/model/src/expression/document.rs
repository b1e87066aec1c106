//! An item during an update. Only the values along the changed paths are decoded.

use std::collections::BTreeMap;

use super::tree::Step;
use crate::codec::put_bytes;
use crate::value::{Kind, ValueRef, put_attribute};

/// A value, decoded only as deeply as the update changes it.
#[derive(Debug)]
pub(crate) enum Node<'a> {
    Value(ValueRef<'a>),
    /// The elements, and the length of the list before the update. Elements that the update appended cannot be
    /// addressed by an index.
    List(Vec<Node<'a>>, usize),
    Map(BTreeMap<&'a str, Node<'a>>),
}

/// A path cannot be followed, because a value along it is absent or has the wrong type. An index needs a list, and a
/// name needs a map.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NoSuchPath;

impl<'a> Node<'a> {
    /// The attributes of an item, as a map.
    pub(crate) fn of_attributes(attributes: ValueRef<'a>) -> Node<'a> {
        let mut node = Node::Value(attributes);
        node.take_apart();
        node
    }

    fn take_apart(&mut self) {
        let Node::Value(value) = self else { return };
        match value.kind {
            Kind::L => {
                let elements: Vec<_> = value.elements().map(Node::Value).collect();
                let len = elements.len();
                *self = Node::List(elements, len);
            }
            Kind::M => {
                let entries = value.entries().map(|(name, value)| (name, Node::Value(value)));
                *self = Node::Map(entries.collect());
            }
            _ => {}
        }
    }

    fn child(&mut self, step: &Step) -> Option<&mut Node<'a>> {
        self.take_apart();
        match (self, step) {
            (Node::List(list, len), Step::Index(index)) => list[..*len].get_mut(*index as usize),
            (Node::Map(map), Step::Name(name)) => map.get_mut(name.as_str()),
            _ => None,
        }
    }

    /// Follows all steps but the last. Returns the node that is reached, and the last step.
    fn parent<'b>(&mut self, steps: &'b [Step]) -> Option<(&mut Node<'a>, &'b Step)> {
        let (last, before) = steps.split_last()?;
        let mut node = self;
        for step in before {
            node = node.child(step)?;
        }
        node.take_apart();
        Some((node, last))
    }

    /// Sets the value at `steps`. An index beyond the end of a list appends.
    pub(crate) fn set(&mut self, steps: &'a [Step], value: ValueRef<'a>) -> Result<(), NoSuchPath> {
        match self.parent(steps) {
            Some((Node::List(list, len), Step::Index(index))) => {
                match list[..*len].get_mut(*index as usize) {
                    Some(element) => *element = Node::Value(value),
                    None => list.push(Node::Value(value)),
                }
                Ok(())
            }
            Some((Node::Map(map), Step::Name(name))) => {
                map.insert(name, Node::Value(value));
                Ok(())
            }
            _ => Err(NoSuchPath),
        }
    }

    /// Removes the value at `steps`, if there is one. Remove elements of a list only after all values have been set,
    /// and in descending order, because a removal shifts the elements after it.
    pub(crate) fn remove(&mut self, steps: &[Step]) -> Result<(), NoSuchPath> {
        match self.parent(steps) {
            Some((Node::List(list, len), Step::Index(index))) => {
                if (*index as usize) < *len {
                    list.remove(*index as usize);
                    *len -= 1;
                }
                Ok(())
            }
            Some((Node::Map(map), Step::Name(name))) => {
                map.remove(name.as_str());
                Ok(())
            }
            _ => Err(NoSuchPath),
        }
    }

    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Node::Value(value) => value.put(out),
            Node::List(list, _) => {
                let mut payload = Vec::new();
                list.iter().for_each(|element| element.put(&mut payload));
                ValueRef { kind: Kind::L, payload: &payload }.put(out);
            }
            Node::Map(_) => ValueRef::map(&self.to_attributes()).put(out),
        }
    }

    /// The payload of this map.
    pub(crate) fn to_attributes(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let Node::Map(map) = self else { return out };
        for (name, node) in map {
            if let Node::Value(value) = node {
                put_attribute(&mut out, name, *value);
            } else {
                put_bytes(&mut out, name.as_bytes());
                node.put(&mut out);
            }
        }
        out
    }
}
