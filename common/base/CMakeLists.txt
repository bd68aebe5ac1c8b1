nl_library(nl_base
    FOLDERS . ../term ../net ../config ../metrics ../systemd ../tls
    PRIVATE_LINK nl::ssl nl::lz4 Threads::Threads)
