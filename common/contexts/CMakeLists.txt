nl_library(nl_contexts FOLDERS . LINK nl_base PRIVATE_LINK nl::jansson)
