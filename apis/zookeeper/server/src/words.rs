//! The four-letter words: commands with which monitoring tools request the state of a member. Words that would change
//! something are refused.
//!
//! A word carries no credentials. So the words that list paths are restricted while authentication is enabled or
//! clients need a login: only clients on this machine and clients with a certificate may use them.

use std::net::SocketAddr;

use quorate_zookeeper::words;

use super::server::ZooKeeperApi;
use super::status::{self, Watched};

/// The reply to a word.
pub(super) async fn answer(
    api: &ZooKeeperApi,
    word: &'static str,
    from: SocketAddr,
    has_certificate: bool,
) -> String {
    let member = &api.member;
    let is_known = has_certificate || from.ip().to_canonical().is_loopback();
    let is_serving = member.node().health.is_serving();
    match word {
        "ruok" => return words::RUOK.to_owned(),
        "isro" => return words::isro(is_serving, false).to_owned(),
        "envi" => {
            let environment = status::environment();
            return words::envi(&environment.each_ref().map(|(name, value)| (*name, &value[..])));
        }
        "crst" | "srst" | "gtmk" | "stmk" | "hash" => return words::refuse(word),
        _ if !is_serving => return words::NOT_SERVING.to_owned(),
        _ => {}
    }
    if matches!(word, "dump" | "wchc" | "wchp") && !is_known && api.hides_paths() {
        return words::refuse(word);
    }
    match word {
        "conf" => status::with_configuration(api, words::conf),
        "dirs" => {
            let bytes = status::directory_bytes(&api.config.data_dir);
            words::dirs(bytes, bytes)
        }
        "dump" => api.service.dump().await,
        "wchc" => words::wchc(&Watched::of(api).escaped().by_session()),
        "wchp" => words::wchp(&Watched::of(api).escaped().by_path()),
        "wchs" => {
            let watched = Watched::of(api);
            words::wchs(watched.by_session().len(), watched.by_path().len(), watched.count)
        }
        "mntr" => status::with_status(api, |status, _| words::mntr(status)),
        "stat" => status::with_status(api, words::stat),
        "cons" => status::with_status(api, |_, connections| words::cons(connections)),
        _ => status::with_status(api, |status, _| words::srvr(status)),
    }
}
