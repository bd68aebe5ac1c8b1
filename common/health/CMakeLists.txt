nl_library(nl_health FOLDERS . LINK nl_json nl_proto nl_base nl::jansson)
