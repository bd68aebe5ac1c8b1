nl_library(nl_known FOLDERS . LINK nl_base PRIVATE_LINK nl::jansson)
