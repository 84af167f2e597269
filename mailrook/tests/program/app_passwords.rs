//! App passwords, made and removed by an administrator.

use rustix::process::Signal;
use serde_json::Value;

use crate::harness::{Dev, Session};

#[test]
fn app_password_works_for_its_protocols_until_removed() {
    let dev = Dev::start(&["--plaintext"], &[]);
    let user = dev.info["accounts"][0]["user"].as_str().unwrap();
    let app_password = |arguments: &[&str]| {
        let arguments = [&["account", "password"], arguments, &["--app"]].concat();
        dev.admin(&arguments)
    };
    let add = ["add", user, "Old phone", "--scope", "imap", "--json"];
    let (code, printed, said) = app_password(&add);
    assert_eq!(code, 0, "{said}");
    let printed: Value = serde_json::from_str(&printed).unwrap();
    let password = printed["app_password"].as_str().unwrap();
    assert_eq!(app_password(&add).0, 1, "the name is taken");

    let (mut imap, _) = Session::open(dev.port("imap"));
    let login = imap.tagged("a", &format!("LOGIN {user} {password}"));
    assert!(login.contains("a OK"), "{login}");
    let (_, list, _) = app_password(&["list", user]);
    let row = list.lines().nth(1).unwrap();
    assert!(row.starts_with("Old phone  imap, pop3  "), "{list}");

    let remove = ["remove", user, "Old phone"];
    let (code, said, _) = app_password(&remove);
    assert_eq!(code, 0);
    let ended = "Removed the app password \"Old phone\"; closing its session.\n";
    assert_eq!(said, ended);
    assert_eq!(imap.line().trim_end(), "* BYE your app password was removed");
    let (_, list, _) = app_password(&["list", user]);
    assert_eq!(list, "There are no app passwords.\n");
    let (code, said, _) = dev.admin(&["account", "second-factor", "off", user]);
    assert_eq!(
        (code, said),
        (
            0,
            format!(
                "Turned off the second factor of {user}; the password alone is enough to log in.\n"
            )
        )
    );
    assert_eq!(dev.end(Signal::TERM), Some(0));
}
