# The decisions alone, for tests and simulations: no gRPC, no loop.
nl_library(nl_link_core
    SOURCES
        core/actions.c core/conn.c core/core.c core/grace.c core/input.c core/outage.c core/output.c
        core/race.c core/replace.c core/report.c core/request.c core/short_task.c
        core/silence.c core/standby.c
        core/subs.c core/sup.c core/tasks.c core/trial.c core/validate.c
    LINK nl_link_rules nl_messages nl_base nl_docker_rules nl_proto)

nl_library(nl_link
    SOURCES
        clock.c config_file.c core_options.c facts.c http.c incarnation.c labels.c link.c log.c
        output.c renewal.c probe.c profile.c profiles.c settings.c
        machine.c state_dir.c streams.c sup_client.c supervisor_args.c tail.c tls.c traces.c
    LINK nl_link_core nl_supervisor nl_rpc nl_http nl_trace nl_base nl::uv)
