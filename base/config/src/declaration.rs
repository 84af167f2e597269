//! Declarations of settings. The macro `settings!` turns one declaration into a struct field, its
//! parser and the [`Setting`] from which reloads, health checks and the documents are derived.

use std::{path::Path, sync::LazyLock};

use mailrook_types::NodeRole;
use toml::de::{DeTable, DeValue};

use crate::{
    Config,
    reader::{ConfigReader, TableReader, TomlValue},
    value::ValueParser,
};

/// Declared table of the configuration file.
#[derive(Debug)]
pub struct SettingTable {
    /// Dotted name, such as `outgoing.route`; empty for the top level.
    pub name: &'static str,
    /// Number of times that the table can occur.
    pub kind: TableKind,
    /// Description in Markdown.
    pub help: &'static str,
    /// Keys, in the order of their declaration.
    pub settings: Vec<Setting>,
}

/// Number of times that a table can occur.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableKind {
    /// Once; the defaults apply if it is absent.
    Plain,
    /// Once; its feature is off if it is absent.
    Optional,
    /// Any number of times. The array is reloaded and compared as one setting.
    Array,
}

/// Declared key. Values are TOML text, and descriptions are Markdown.
#[derive(Debug, Default)]
pub struct Setting {
    /// Name within the table.
    pub key: &'static str,
    /// Description.
    pub help: &'static str,
    /// Default value.
    pub default: Option<String>,
    /// Description of a default that is not a fixed value.
    pub default_is: Option<&'static str>,
    /// Range or keywords that the parser accepts.
    pub values: Option<String>,
    /// Value to print in the example configuration instead of the default.
    pub example: Option<String>,
    /// True if the key stays commented out when the example's settings are uncommented.
    pub inactive: bool,
    /// True if the table is invalid without the key.
    pub required: bool,
    /// Time at which a change applies.
    pub takes_effect: TakesEffect,
    /// Nodes that must agree on the value; `None` if it may differ.
    pub must_agree: Option<AgreementScope>,
    /// True for a list whose order matters when nodes are compared.
    pub ordered: bool,
    /// Tests a value with the setting's parser.
    pub(crate) accepts: Option<fn(&TomlValue<'_, '_>) -> bool>,
}

/// Time at which a changed setting applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TakesEffect {
    /// At `mailrook reload`.
    OnReload,
    /// At the next start.
    #[default]
    OnRestart,
    /// Only in a new data directory.
    OnCreation,
}

/// Set of nodes that use a setting, and so must agree on its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AgreementScope {
    /// Nodes that accept mail.
    Front,
    /// Nodes that accept mail and also send outbound mail.
    Sending,
    /// Nodes that serve IMAP and POP3.
    Proxy,
    /// Nodes that clients connect to.
    Clients,
    /// Nodes with replicas.
    Store,
    /// Nodes that serve HTTPS.
    Web,
    /// Nodes that order certificates.
    Acme,
    /// Nodes that store or read mail: all but a witness without clients.
    Mail,
}

impl SettingTable {
    /// Returns all tables, in the order of the example configuration.
    pub fn all() -> &'static [SettingTable] {
        static TABLES: LazyLock<Vec<SettingTable>> = LazyLock::new(crate::declared_tables);
        &TABLES
    }

    /// Returns the name by which reloads and `status` report a setting of this table:
    /// `smtp.recipients_max`, or `hook` for any key of that array.
    pub fn name_of(&self, setting: &Setting) -> String {
        match (self.kind, self.name) {
            (TableKind::Array, name) => name.to_owned(),
            (_, "") => setting.key.to_owned(),
            (_, name) => format!("{name}.{}", setting.key),
        }
    }

    /// Returns the header, `[smtp]` or `[[hook]]`; empty for the top level.
    pub(crate) fn header(&self) -> String {
        match (self.kind, self.name) {
            (_, "") => String::new(),
            (TableKind::Array, name) => format!("[[{name}]]"),
            (_, name) => format!("[{name}]"),
        }
    }
}

impl TakesEffect {
    /// Returns the sorted names of the settings that apply at this time.
    pub fn setting_names(self) -> Vec<String> {
        let mut names = Vec::new();
        for table in SettingTable::all() {
            let settings = table.settings.iter();
            let matching = settings.filter(|setting| setting.takes_effect == self);
            names.extend(matching.map(|setting| table.name_of(setting)));
        }
        names.sort();
        names.dedup();
        names
    }
}

impl AgreementScope {
    /// True if the node with this configuration belongs to the set.
    pub fn includes(self, config: &Config) -> bool {
        let has = |role| config.has_role(role);
        match self {
            AgreementScope::Front => has(NodeRole::Front),
            AgreementScope::Sending => has(NodeRole::Front) && config.outgoing.send,
            AgreementScope::Proxy => has(NodeRole::Proxy),
            AgreementScope::Clients => has(NodeRole::Front) || has(NodeRole::Proxy),
            AgreementScope::Store => has(NodeRole::Store),
            AgreementScope::Web => config.listen.serves_site(),
            AgreementScope::Acme => config.acme.is_some(),
            AgreementScope::Mail => {
                !config.cluster.witness
                    || AgreementScope::Clients.includes(config)
                    || AgreementScope::Web.includes(config)
            }
        }
    }
}

/// Struct declared with `settings!`.
pub(crate) trait Declared {
    /// Returns the declaration of the table.
    fn table() -> SettingTable;

    /// Copies the reloadable settings from `new`.
    fn reload(&mut self, new: &Self);
}

/// Declares a table: a struct with one field per key, its `read` function, and [`Declared`].
///
/// ```text
/// /// Help, printed in example.toml and docs/reference/configuration.md.
/// key: Type = DEFAULT, PARSER, OPTION, … => |default| COMPUTED_DEFAULT;
/// ```
///
/// `DEFAULT` is written in TOML, or as a Rust constant in parentheses; without it, the field
/// defaults to `None` or empty. The parser supplies the documented range. The optional closure can
/// use earlier keys, and the parameters listed after the struct's name.
///
/// | option | meaning |
/// |---|---|
/// | `reloadable` | `mailrook reload` applies a change |
/// | `on_creation` | applies only to a new data directory |
/// | `agree(Scope)` | the nodes of this [`AgreementScope`] must have the same value |
/// | `ordered` | the order of the list counts in that comparison |
/// | `required` | documented as required; the table's reader reports its absence, with a remedy |
/// | `default_is("…")` | describes a default that is not a fixed value |
/// | `shown(VALUE)` | value in example.toml, valid together with all others shown there |
/// | `example(VALUE)` | value in example.toml, commented out twice |
/// | `inactive` | the default is commented out twice |
///
/// A trailing `tables { field: Type = function; }` adds fields for nested tables.
macro_rules! settings {
    (
        $(#[doc = $table_help:literal])+
        $(#[derive($($derive:tt)*)])?
        $vis:vis struct $struct:ident $(($($param:ident: $param_type:ty),*))?
        for $kind:ident($table:literal) {$(
            $(#[doc = $help:literal])+
            $(#[serde($($serde:tt)*)])?
            $key:ident: $type:ty $(= $default:tt)?, $parser:expr
            $(, $option:ident $(($argument:tt))?)* $(=> $computed:expr)?;
        )*}
        $(tables {$(
            $(#[$nested_meta:meta])*
            $nested:ident: $nested_type:ty = $read_nested:expr;
        )*})?
    ) => {
        $(#[doc = $table_help])+
        $(#[derive($($derive)*)])?
        $vis struct $struct {
            $($(#[doc = $help])+ $(#[serde($($serde)*)])? pub $key: $type,)*
            $($($(#[$nested_meta])* pub $nested: $nested_type,)*)?
        }

        impl $struct {
            /// Reads the keys and reports invalid and unknown ones; an invalid key defaults.
            pub(crate) fn read(
                section: &$crate::reader::TableReader<'_, '_>,
                $($($param: $param_type),*)?
            ) -> Self {
                $(let $key: $type = {
                    let parser = $parser;
                    match $crate::declaration::read_key(section, stringify!($key), &parser) {
                        Some(value) => value.into(),
                        None => settings!(@default $type, parser, [$($default)?] $($computed)?),
                    }
                };)*
                $($(let $nested = $read_nested(section);)*)?
                // The top level also holds the tables, which are read later.
                if !section.path.is_empty() {
                    section.report_unknown_keys();
                }
                Self { $($key,)* $($($nested,)*)? }
            }
        }

        impl $crate::declaration::Declared for $struct {
            fn table() -> $crate::SettingTable {
                $crate::SettingTable {
                    name: $table,
                    kind: $crate::TableKind::$kind,
                    help: concat!($($table_help, "\n"),+),
                    settings: vec![$({
                        let mut setting = $crate::declaration::new_setting(
                            stringify!($key),
                            concat!($($help),+),
                        );
                        setting.values = $crate::value::ValueParser::values(&$parser);
                        fn accepts(value: &$crate::reader::TomlValue<'_, '_>) -> bool {
                            $crate::value::ValueParser::parse(&$parser, value).is_ok()
                        }
                        setting.accepts = Some(accepts);
                        $(setting.default = Some(settings!(@toml $default));)?
                        $(settings!(@option setting, $option $($argument)?);)*
                        setting
                    }),*],
                }
            }

            fn reload(&mut self, _new: &Self) {
                $($(settings!(@reload $option, self.$key, _new.$key);)*)*
            }
        }
    };

    (@toml ($constant:expr)) => { format!("{:?}", $constant) };
    (@toml $value:tt) => { stringify!($value).to_owned() };

    (@default $type:ty, $parser:ident, []) => { <$type>::default() };
    (@default $type:ty, $parser:ident, [$value:tt]) => {
        $crate::declaration::parse_default(&$parser, settings!(@toml $value))
    };
    (@default $type:ty, $parser:ident, $value:tt $computed:expr) => {
        $crate::declaration::compute::<$type>(settings!(@default $type, $parser, $value), $computed)
    };

    (@option $it:ident, reloadable) => { $it.takes_effect = $crate::TakesEffect::OnReload };
    (@option $it:ident, on_creation) => { $it.takes_effect = $crate::TakesEffect::OnCreation };
    (@option $it:ident, agree $scope:ident) => {
        $it.must_agree = Some($crate::AgreementScope::$scope)
    };
    (@option $it:ident, ordered) => { $it.ordered = true };
    (@option $it:ident, required) => { $it.required = true };
    (@option $it:ident, inactive) => { $it.inactive = true };
    (@option $it:ident, default_is $text:literal) => { $it.default_is = Some($text) };
    (@option $it:ident, shown $value:tt) => { $it.example = Some(settings!(@toml $value)) };
    (@option $it:ident, example $value:tt) => {
        ($it.example, $it.inactive) = (Some(settings!(@toml $value)), true)
    };

    (@reload reloadable, $old:expr, $new:expr) => { Clone::clone_from(&mut $old, &$new) };
    (@reload $other:ident, $old:expr, $new:expr) => {};
}

pub(crate) use settings;

/// Reads an empty table, so that every key has its declared default.
pub(crate) fn defaults<T>(read: fn(&TableReader<'_, '_>) -> T) -> T {
    let reader = ConfigReader::new("", Path::new("/"));
    read(&reader.root(&DeTable::default()))
}

pub(crate) fn new_setting(key: &'static str, help: &'static str) -> Setting {
    Setting { key, help, ..Setting::default() }
}

pub(crate) fn read_key<P: ValueParser>(
    section: &TableReader<'_, '_>,
    key: &'static str,
    parser: &P,
) -> Option<P::Value> {
    section.get(key, |value| parser.parse(value))
}

pub(crate) fn parse_default<P: ValueParser>(parser: &P, text: String) -> P::Value {
    const TESTED: &str = "defaults are constants, which the tests parse";
    let value = DeValue::parse(&text).expect(TESTED);
    let value = TomlValue { value: value.get_ref(), folder: Path::new("/") };
    parser.parse(&value).expect(TESTED)
}

/// Applies a closure whose parameter type would otherwise need an annotation.
pub(crate) fn compute<T>(default: T, computed: impl FnOnce(T) -> T) -> T {
    computed(default)
}
