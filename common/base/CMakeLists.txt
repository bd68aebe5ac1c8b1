nl_library(nl_base
    FOLDERS . ../term ../net ../config ../metrics ../systemd ../tls
    PRIVATE_LINK nl::ssl nl::glib nl::lz4 Threads::Threads)
# It needs the kernel's <linux/tcp.h>, which conflicts with the header that <uv.h> includes.
set_source_files_properties(../net/tcp.c PROPERTIES SKIP_PRECOMPILE_HEADERS ON)
