nl_library(nl_choose FOLDERS . LINK nl_messages nl_base)
