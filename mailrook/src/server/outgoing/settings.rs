//! Outbound mail settings, built from `[outgoing]`.

use std::time::Duration;

use mailrook_config::{
    self, Config, MailRouteCredentials, MailRouteDomain, MailRouteHost, MailRouteTargetConfig,
};
use mailrook_routing::route::{MailRoute, MailRouteTable, MailRouteTarget, MailRouteTls};
use mailrook_sender::{
    QueueRunnerSettings, RetrySchedule, RouteLogin, SmtpRoute, SmtpTransportSettings,
};
use mailrook_smtp_proto::client::SmtpCredentials;
use zeroize::Zeroizing;

/// Settings of the queue runner.
pub fn sender(config: &Config) -> Result<QueueRunnerSettings, String> {
    let outgoing = &config.outgoing;
    let waits = outgoing.retry.iter().map(|wait| wait.0).collect();
    let schedule = RetrySchedule::new(waits);
    let defaults = QueueRunnerSettings::new(config.hostname.clone());
    // A destination's backoff must not exceed the delay before its mail's next attempt.
    let first_wait = outgoing.retry.first().map_or(Duration::MAX, |wait| wait.0);
    Ok(QueueRunnerSettings {
        retry_schedule: schedule.ok_or("outgoing.retry is not a valid schedule")?,
        outgoing: outgoing.clone(),
        unreachable_retry_delay: defaults.unreachable_retry_delay.min(first_wait),
        ..defaults
    })
}

/// Settings of the SMTP transport to remote hosts.
pub fn remote(config: &Config) -> Result<SmtpTransportSettings, String> {
    let outgoing = &config.outgoing;
    let mut settings = SmtpTransportSettings::new(config.hostname.clone());
    let own = outgoing.own_names.iter().cloned();
    settings.finding.own_names.extend(own);
    settings.finding.ipv4 = outgoing.ipv4;
    settings.finding.ipv6 = outgoing.ipv6;
    settings.outgoing = outgoing.clone();
    settings.routes = routes(&outgoing.route)?;
    for (index, configured) in outgoing.route.iter().enumerate() {
        if configured.sender.is_some() {
            settings.sender_routes.insert(index, route(configured)?);
        }
    }
    Ok(settings)
}

fn routes(list: &[mailrook_config::MailRouteConfig]) -> Result<MailRouteTable<SmtpRoute>, String> {
    let mut table = MailRouteTable::default();
    for configured in list {
        if configured.sender.is_some() || !configured.sets_next_hop() {
            continue;
        }
        let route = route(configured)?;
        match &configured.domain {
            MailRouteDomain::Exactly(name) => _ = table.domains.insert(name.clone(), route),
            MailRouteDomain::Below(name) => _ = table.subdomains.insert(name.clone(), route),
            MailRouteDomain::All => table.default = Some(route),
        }
    }
    Ok(table)
}

fn route(configured: &mailrook_config::MailRouteConfig) -> Result<SmtpRoute, String> {
    let names = configured.certificate_names.clone();
    let login = configured.login.as_ref().map(login).transpose()?;
    Ok(SmtpRoute {
        route: MailRoute {
            target: match &configured.to {
                None => MailRouteTarget::Dns,
                Some(MailRouteTargetConfig::Host(MailRouteHost::Name(name))) => {
                    MailRouteTarget::Host(name.clone())
                }
                Some(MailRouteTargetConfig::Host(MailRouteHost::Address(ip))) => {
                    MailRouteTarget::Address(*ip)
                }
                Some(MailRouteTargetConfig::MxOf(domain)) => {
                    MailRouteTarget::Domain(domain.clone())
                }
            },
            port: configured.port,
            tls: match configured.tls {
                mailrook_config::MailRouteTlsConfig::Policy => MailRouteTls::ByPolicy,
                mailrook_config::MailRouteTlsConfig::Never => MailRouteTls::Never,
                mailrook_config::MailRouteTlsConfig::Encrypted => MailRouteTls::Encrypted,
                mailrook_config::MailRouteTlsConfig::Verified => MailRouteTls::Verified { names },
            },
        },
        implicit_tls: configured.implicit_tls(),
        login,
    })
}

fn login(login: &MailRouteCredentials) -> Result<RouteLogin, String> {
    let path = &login.password_file;
    let password = mailrook_net::load_secret(path)
        .map_err(|why| format!("cannot read the password in {}: {why}", path.display()))?;
    Ok(RouteLogin {
        credentials: SmtpCredentials {
            user: login.user.clone(),
            password: Zeroizing::new(password),
        },
        password_file: Some(path.clone()),
    })
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use mailrook_dns::DnsName;

    use super::*;

    fn config(text: &str, folder: &Path) -> Config {
        let least =
            "hostname = \"mail.example.test\"\n[[tls.certificate]]\nchain = \"a\"\nkey = \"b\"\n";
        Config::parse(&format!("{least}{text}"), &folder.join("m.toml")).unwrap()
    }

    #[test]
    fn routes_are_as_configured() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("password"), "s3cret\n").unwrap();
        let text = r#"
            [outgoing]
            source_addresses = ["192.0.2.1", "2001:db8::1"]
            own_names = ["mx2.example.test"]
            [[outgoing.route]]
            domain = "*"
            host = "smtp.isp.test"
            port = 465
            user = "us"
            password_file = "password"
            [[outgoing.route]]
            domain = "*.partner.test"
            tls = "verified"
            [[outgoing.route]]
            domain = "old.test"
            host = "192.0.2.9"
            port = 2525
            tls = "never"
        "#;
        let settings = remote(&config(text, folder.path())).unwrap();
        let name = |text: &str| DnsName::parse(text).unwrap();
        let smart = settings.routes.find(&name("any.test")).unwrap();
        assert!(
            smart.implicit_tls
                && smart.route.target == MailRouteTarget::Host(name("smtp.isp.test"))
        );
        let login = smart.login.as_ref().unwrap().current();
        assert_eq!((login.user.as_str(), login.password.as_str()), ("us", "s3cret"));
        assert_eq!(smart.route.tls, MailRouteTls::Verified { names: Vec::new() });
        let partner = settings.routes.find(&name("a.partner.test")).unwrap();
        assert_eq!(partner.route.target, MailRouteTarget::Dns);
        let old = settings.routes.find(&name("old.test")).unwrap();
        assert_eq!((old.route.port, &old.route.tls), (2525, &MailRouteTls::Never));
        let own = ["mail.example.test", "mx2.example.test"].map(name);
        assert_eq!(settings.finding.own_names, own.into());
        for (remote, source) in [("192.0.2.9", "192.0.2.1"), ("2001:db8::9", "2001:db8::1")] {
            let chosen = settings.source(&remote.parse().unwrap());
            assert_eq!(chosen.unwrap().to_string(), source);
        }

        fs::write(folder.path().join("password"), "rotated").unwrap();
        mailrook_net::load_secret(&folder.path().join("password")).unwrap();
        let login = smart.login.as_ref().unwrap().current();
        assert_eq!(login.password.as_str(), "rotated");

        for wrong in ["", "\n", "two\nlines\n"] {
            fs::write(folder.path().join("password"), wrong).unwrap();
            let error = remote(&config(text, folder.path())).unwrap_err();
            assert!(error.contains("expected a single line"), "{error}");
        }
    }

    #[test]
    fn the_schedule_is_as_configured() {
        let text =
            "[outgoing]\nretry = [\"2s\"]\ndelay_notice_after = \"0s\"\nexpire_after = \"1h\"\n";
        let settings = sender(&config(text, Path::new("/etc"))).unwrap();
        assert_eq!(
            settings.retry_schedule,
            RetrySchedule::new(vec![Duration::from_secs(2)]).unwrap()
        );
        assert_eq!(settings.delay_notice_after(), None);
        assert_eq!(settings.outgoing.expire_after.0, Duration::from_secs(3_600));
        let default = sender(&config("", Path::new("/etc"))).unwrap();
        assert_eq!(default.retry_schedule, RetrySchedule::default());
    }
}
