nl_library(nl_forward FOLDERS . LINK nl_mux nl_messages nl_base Threads::Threads)
