//! Maildir (qmail's maildir(5)), with the Maildir++ and the nested layout of folders.

mod acl;
mod file_name;
mod folders;
mod keywords;
mod reader;
mod uid_list;
mod writer;

pub(crate) use folders::{
    find_folders, find_root, folder_path, parse_subscriptions, write_subscriptions,
};
pub(crate) use reader::open_folder;
pub(crate) use writer::Writer;

/// File in each exported folder, with a line per message: its unique name, a space, and its
/// details as JSON.
const DETAILS_FILE: &str = "mailrook-messages";
