nl_library(nl_selector FOLDERS . LINK nl_messages nl_base)
