nl_library(nl_files FOLDERS . LINK nl_tree nl_base)
