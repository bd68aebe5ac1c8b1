nl_library(nl_json
    SOURCES agent.c facts.c fields.c message.c named.c node.c notify.c run.c run_plan.c task.c view.c
    LINK nl_messages nl_proto nl_base nl::jansson)
