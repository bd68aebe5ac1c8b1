nl_library(nl_mux FOLDERS . LINK nl_messages nl_base nl::uv)
