//! Partial updates of an object (RFC 8620 §5.3, `PatchObject`).

use serde_json::{Map, Value};

use crate::{SetError, SetErrorType};

/// A new value for one property.
#[derive(Clone, Debug, PartialEq)]
pub struct Patch {
    /// Path from the object to the property; never empty.
    pub path: Vec<String>,
    /// New value; `null` removes the property, or resets it to its default.
    pub value: Value,
}

/// A set of patches whose paths do not overlap.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PatchObject {
    patches: Vec<Patch>,
}

impl PatchObject {
    /// Parses the paths of a patch object.
    ///
    /// # Errors
    /// `invalidPatch` if a path is not a JSON pointer without the leading `/`, or is a prefix of
    /// another path.
    pub fn parse(object: Map<String, Value>) -> Result<PatchObject, SetError> {
        let parse_patch = |(path, value): (String, Value)| {
            let names = path.split('/').map(unescape_pointer_token);
            match names.collect::<Option<Vec<String>>>() {
                Some(path) => Ok(Patch { path, value }),
                None => Err(invalid_patch(&path, "is not a JSON pointer")),
            }
        };
        let patches = object.into_iter().map(parse_patch);
        let mut patches = patches.collect::<Result<Vec<Patch>, SetError>>()?;
        patches.sort_by(|one, other| one.path.cmp(&other.path));
        // After sorting, a path directly precedes the paths that it is a prefix of.
        match patches.windows(2).find(|pair| pair[1].path.starts_with(&pair[0].path)) {
            None => Ok(PatchObject { patches }),
            Some(pair) => Err(invalid_patch(
                &pair[1].path.join("/"),
                "is nested under another path of the same patch",
            )),
        }
    }

    /// The changes, ordered by their paths.
    pub fn patches(&self) -> &[Patch] {
        &self.patches
    }

    /// The changes, ordered by their paths.
    pub fn into_patches(self) -> Vec<Patch> {
        self.patches
    }

    /// Applies the patches to an object atomically.
    ///
    /// # Errors
    /// `invalidPatch` if a path traverses an array or a missing property.
    pub fn apply(&self, object: &mut Map<String, Value>) -> Result<(), SetError> {
        let mut patched = object.clone();
        for Patch { path, value } in &self.patches {
            let (name, parents) = path.split_last().expect("a path has at least one part");
            let parent = parents.iter().try_fold(&mut patched, |object, name| {
                object.get_mut(name).and_then(Value::as_object_mut)
            });
            let parent = parent.ok_or_else(|| {
                invalid_patch(&path.join("/"), "traverses a value that is not an object")
            })?;
            match value {
                Value::Null => {
                    parent.remove(name);
                }
                value => {
                    parent.insert(name.clone(), value.clone());
                }
            }
        }
        *object = patched;
        Ok(())
    }
}

fn invalid_patch(path: &str, problem: &str) -> SetError {
    SetError::new(SetErrorType::InvalidPatch, format_args!("the path \"{path:.200}\" {problem}"))
}

/// Decodes a part of a JSON pointer (RFC 6901 §3): `~1` is `/`, `~0` is `~`.
pub(crate) fn unescape_pointer_token(token: &str) -> Option<String> {
    let mut parts = token.split('~');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (escaped, rest) = match part.as_bytes().first()? {
            b'0' => ('~', &part[1..]),
            b'1' => ('/', &part[1..]),
            _ => return None,
        };
        text.push(escaped);
        text.push_str(rest);
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(value: Value) -> Map<String, Value> {
        match value {
            Value::Object(object) => object,
            other => panic!("no object: {other}"),
        }
    }

    #[test]
    fn changes_what_the_paths_name() {
        let mut email = object(json!({
            "keywords": {"$seen": true, "a/b": true}, "subject": "Old", "size": 3
        }));
        let patch = object(json!({
            "keywords/$seen": null, "keywords/a~1b": null, "keywords/$flagged": true,
            "keywords/$answered": null, "subject": "New",
        }));
        PatchObject::parse(patch).unwrap().apply(&mut email).unwrap();
        let expected = json!({"keywords": {"$flagged": true}, "subject": "New", "size": 3});
        assert_eq!(Value::Object(email), expected);
    }

    #[test]
    fn refuses_paths_as_the_rfc_says() {
        let parse = |patch| PatchObject::parse(object(patch)).map_err(|error| error.kind);
        let refused = Err(SetErrorType::InvalidPatch);
        assert_eq!(parse(json!({"alerts/1/offset": 1, "alerts": {}})), refused);
        // Between the two stands one that sorts before the slash as text.
        assert_eq!(parse(json!({"a": 1, "a-b": 2, "a/b": 3})), refused);
        assert_eq!(parse(json!({"a~2": 1})), refused);
        assert!(parse(json!({"a": 1, "ab": 2, "b/a": 3, "b/b": 4})).is_ok());

        let original = object(json!({"list": [1, 2], "name": "x"}));
        for wrong in [json!({"list/0": 3, "name": "y"}), json!({"name": "y", "none/a": 1})] {
            let mut changed = original.clone();
            let patch = PatchObject::parse(object(wrong)).unwrap();
            assert_eq!(patch.apply(&mut changed).unwrap_err().kind, SetErrorType::InvalidPatch);
            assert_eq!(changed, original, "part of a patch was applied");
        }
    }
}
