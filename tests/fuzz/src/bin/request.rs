//! Fuzzes client requests: any that decodes must survive an encoding round trip.

#![no_main]

use prost::Message;
use quorate_machine::admit;
use quorate_proto::v1;

fn assert_round_trip<M: Message + Default>(bytes: &[u8]) {
    if let Ok(message) = M::decode(bytes) {
        let written = message.encode_to_vec();
        assert_eq!(
            M::decode(&written[..])
                .expect("it was written here")
                .encode_to_vec(),
            written
        );
    }
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let Some((which, bytes)) = data.split_first() else {
        return;
    };
    match which % 8 {
        0 => assert_round_trip::<v1::PublishRequest>(bytes),
        1 => assert_round_trip::<v1::ReceiveRequest>(bytes),
        2 => assert_round_trip::<v1::TransactRequest>(bytes),
        3 => assert_round_trip::<v1::CreateQueueRequest>(bytes),
        4 => assert_round_trip::<v1::CreateSubscriptionRequest>(bytes),
        5 => assert_round_trip::<v1::UnparkRequest>(bytes),
        6 => assert_round_trip::<v1::CreateUserRequest>(bytes),
        _ => drop(admit(&bytes.to_vec().into(), || 0)),
    }
});
