//! Rebalances, timeouts and static membership.

use kafka_protocol::ResponseError as Error;

use super::*;

#[test]
fn each_join_extends_the_initial_delay_and_the_majority_selects_the_protocol() {
    let mut it = Fixture::new(|_| {});
    let prefers =
        |names: [&str; 2]| request().with_protocols(names.map(|it| protocol(it, "t")).into());
    let leader = it.join("a", &prefers(["x", "y"]));
    it.pass(2);
    let follower = it.join("b", &prefers(["y", "x"]));
    it.join("c", &prefers(["y", "x"])).unwrap();
    assert_eq!(answer(it.join("d", &request())), Err(Error::InconsistentGroupProtocol));
    it.pass(2);
    assert!(is_waiting(&leader));
    it.pass(1);
    let leader = answer(leader).unwrap();
    assert_eq!((leader.members.len(), leader.protocol_name), (3, Some(text("y"))));
    assert_eq!(answer(follower).unwrap().members, []);
}

#[test]
fn an_expired_leader_is_replaced_and_the_old_generation_is_fenced() {
    let mut it = Fixture::stable(None);
    it.pass(9);
    assert_eq!(it.beat("b", 1), Ok(()));
    it.pass(1);
    assert_eq!(it.beat("a", 1), Err(Error::UnknownMemberId));
    assert_eq!(it.beat("b", 1), Err(Error::RebalanceInProgress));
    assert!(it.commit(member("b", 1), "t", 1).is_ok());
    assert_eq!(answer(it.rejoin("b")).unwrap().leader, text("b"));
    assert_eq!(answer(it.commit(member("b", 1), "t", 1)), Err(Error::IllegalGeneration));
    assert_eq!(answer(it.commit(member("b", 2), "t", 1)), Err(Error::RebalanceInProgress));
    assert_eq!(answer(it.commit(ADMIN, "t", 1)), Err(Error::UnknownMemberId));
}

#[test]
fn heartbeats_do_not_keep_a_member_that_never_joins_or_syncs() {
    let mut it = Fixture::stable(None);
    assert_eq!(answer(it.rejoin("b")).unwrap().generation_id, 1);
    let joined = it.rejoin("a");
    it.pass(9);
    assert_eq!(it.beat("b", 1), Err(Error::RebalanceInProgress));
    it.pass(6);
    assert_eq!(answer(joined).unwrap().members.len(), 1);
    it.pass(9);
    assert_eq!(it.beat("a", 2), Ok(()));
    it.pass(6);
    assert_eq!(it.beat("a", 2), Err(Error::UnknownMemberId));
}

#[test]
fn a_failed_or_outdated_assignment_is_not_distributed() {
    let mut it = Fixture::stable(None);
    it.leave("b", None).unwrap();
    it.rejoin("a").unwrap();
    let synced = it.sync("a", 2);
    it.flush(Err(Error::CoordinatorNotAvailable));
    assert_eq!(answer(synced), Err(Error::CoordinatorNotAvailable));
    it.rejoin("a").unwrap();
    let synced = it.sync("a", 3);
    it.join("b", &request()).unwrap();
    assert_eq!(answer(synced), Err(Error::RebalanceInProgress));
    it.rejoin("a").unwrap();
    let synced = it.sync("b", 4);
    it.flush(Ok(()));
    assert!(is_waiting(&synced));
}

#[test]
fn a_restarted_static_leader_keeps_its_assignment_and_fences_the_old_id() {
    for (version, leader) in [(5, "a"), (9, "a2")] {
        let mut it = Fixture::stable(Some("i"));
        let restart = request().with_group_instance_id(Some(text("i")));
        let joined = it.join_in(version, "a2", &restart);
        assert!(is_waiting(&joined));
        it.flush(Ok(()));
        let joined = answer(joined).unwrap();
        assert_eq!((&*joined.leader, joined.skip_assignment), (leader, version == 9));
        assert_eq!(answer(it.sync("a2", 1)).unwrap().assignment, "a");
        let old = Caller { instance_id: Some("i"), ..member("a", 1) };
        assert_eq!(answer(it.commit(old, "t", 1)), Err(Error::FencedInstanceId));
        assert_eq!(it.beat("b", 1), Ok(()));

        let joined = it.join("a3", &restart.with_protocols(vec![protocol("range", "other")]));
        assert_eq!(it.beat("b", 1), Err(Error::RebalanceInProgress));
        assert_eq!(it.leave("", Some("i")), Ok(()));
        assert_eq!(answer(joined), Err(Error::UnknownMemberId));
    }
}

#[test]
fn an_absent_static_member_stays_but_does_not_lead() {
    let mut it = Fixture::stable(Some("i"));
    let joined = it.join("c", &request());
    it.pass(9);
    assert_eq!(it.beat("a", 1), Err(Error::RebalanceInProgress));
    it.pass(6);
    let joined = answer(joined).unwrap();
    assert_eq!((&*joined.leader, joined.members.len()), ("c", 2));
}

#[test]
fn an_unused_member_id_expires_with_its_group() {
    let mut it = Fixture::new(|_| {});
    let issued = answer(it.join_in(4, "a", &request())).unwrap();
    assert_eq!(issued.error_code, Error::MemberIdRequired.code());
    it.pass(10);
    assert_eq!(it.shard.list().count(), 0);
    assert_eq!(answer(it.rejoin("a")), Err(Error::UnknownMemberId));
}

#[test]
fn joins_beyond_a_limit_are_rejected() {
    let mut it = Fixture::new(|it| (it.max_members, it.max_groups) = (1, 1));
    it.join("a", &request()).unwrap();
    let large = protocol("range", "t").with_metadata(vec![0; 5 << 20].into());
    for (request, error) in [
        (request(), Error::GroupMaxSizeReached),
        (request().with_group_id(text("h").into()), Error::PolicyViolation),
        (request().with_group_id(text("").into()), Error::InvalidGroupId),
        (request().with_session_timeout_ms(5999), Error::InvalidSessionTimeout),
        (request().with_protocols(vec![large]), Error::MessageTooLarge),
        (request().with_protocols(vec![protocol("range", "t"); 33]), Error::InvalidRequest),
        (request().with_protocol_type("x".repeat(40_000).into()), Error::InvalidRequest),
    ] {
        assert_eq!(answer(it.join("b", &request)), Err(error));
    }
    assert!(it.rejoin("a").is_ok());
}
