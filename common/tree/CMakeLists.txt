nl_library(nl_tree
    FOLDERS .
    LINK nl_base)
