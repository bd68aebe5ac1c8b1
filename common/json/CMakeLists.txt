nl_library(nl_json
    FOLDERS .
    LINK nl_mistakes nl_messages nl_proto nl_base nl::jansson
    PRIVATE_LINK nl::glib nl::yaml)
