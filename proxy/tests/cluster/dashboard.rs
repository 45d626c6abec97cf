//! Uses a member instead of Codis's dashboard, with a complete cluster: the requests behind
//! codis-fe's buttons.

use crate::bed::{Bed, info, key_of};
use codis_testbed::{HttpAnswer, Value, eventually, http_get, http_request};
use serde_json::Value as Json;

/// printf 'Codis-XAuth-[test]' | sha256sum | cut -c1-32
const X: &str = "8250cf6e268fbd72e6620f693a358b75";

const PASSWORD: &str = "secret";

/// printf 'codis:secret' | base64
const HEADERS: &[(&str, &str)] = &[("Authorization", "Basic Y29kaXM6c2VjcmV0")];

fn put(bed: &Bed, path: &str) -> HttpAnswer {
    let (address, path) = (&bed.group.addresses()[0], path.replace("/X", &format!("/{X}")));
    http_request(address, "PUT", &format!("/api/topom/{path}?forward=test"), HEADERS, "")
}

fn done(bed: &Bed, path: &str) {
    let answer = put(bed, path);
    assert_eq!((answer.status, answer.body.trim()), (200, "\"OK\""), "{path}");
}

fn stats(bed: &Bed) -> Json {
    let answer = http_get(&bed.group.addresses()[0], &format!("/api/topom/stats/{X}"));
    serde_json::from_str(&answer.body).unwrap_or_else(|error| panic!("{error}: {answer:?}"))
}

#[test]
fn the_buttons_of_codis_page_run_a_product() {
    let mut bed = Bed::start_with_password(1, PASSWORD);
    let key = key_of(7);
    assert_eq!(bed.proxies[0].client().call(&["SET", &key, "kept"]), Value::ok());
    let [master, replica] = [0, 1].map(|place| bed.servers[0][place].address());
    done(&bed, &format!("group/add/X/1/{replica}"));
    done(&bed, &format!("group/action/create/X/{replica}"));
    eventually("the page shows a replica in order", || {
        let stats = &stats(&bed)["group"]["stats"][&replica]["stats"];
        stats["master_addr"] == master.as_str() && stats["master_link_status"] == "up"
    });
    eventually("the sync is over", || {
        stats(&bed)["group"]["models"][0]["servers"][1]["action"]["state"] == "synced"
    });
    done(&bed, &format!("group/promote/X/1/{replica}"));
    assert_eq!(info(&bed.servers[0][1], "role"), "master");
    done(&bed, "slots/action/create-range/X/0/20/2");
    eventually("the slots have moved", || {
        let slots = stats(&bed)["slots"].clone();
        (0..=20).all(|slot| {
            slots[slot]["group_id"] == 2 && slots[slot]["action"] == serde_json::json!({})
        })
    });
    assert_eq!(bed.servers[1][0].client().call(&["GET", &key]), Value::bulk("kept"));
    assert_eq!(bed.proxies[1].client().call(&["GET", &key]), Value::bulk("kept"));

    let admin = bed.proxies[1].admin_address().to_owned();
    done(&bed, &format!("proxy/create/X/{admin}"));
    let models = stats(&bed)["proxy"]["models"].clone();
    let models = models.as_array().expect("a list");
    let model = models.iter().find(|model| model["admin_addr"] == admin.as_str());
    let token = model.expect("it is there")["token"].as_str().expect("a text");
    done(&bed, &format!("proxy/reinit/X/{token}"));
    done(&bed, &format!("proxy/remove/X/{token}/0"));
    assert_eq!(stats(&bed)["proxy"]["models"].as_array().map(Vec::len), Some(1));
    eventually("its process has ended", || bed.proxies[1].process_mut().ended().is_some());
}
