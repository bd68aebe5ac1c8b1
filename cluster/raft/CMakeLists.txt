nl_library(nl_raft_node
    SOURCES
        backend.c background.c catch_up.c elect.c flow.c frame.c fsm.c guard.c mark.c members.c
        node.c seed.c push.c reap.c salvage.c segments.c servers.c side.c sift.c status.c
        wire/handshake.c wire/known.c wire/nowhere.c wire/peers.c wire/place.c
        wire/probe.c
        wire/tls_context.c wire/tls_pump.c wire/tls_session.c wire/transport.c
    LINK nl_state nl_base nl::uv
    PRIVATE_LINK nl::raft nl::ssl)
