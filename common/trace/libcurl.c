#include "common/trace/libcurl.h"

#include <dlfcn.h>
#include <pthread.h>

static struct nl_libcurl functions;
static bool loaded;

#define FIND(name) ((*(void **)&functions.name = dlsym(library, "curl_" #name)) != NULL)

static void load_libcurl(void) {
    void *library = dlopen("libcurl.so.4", RTLD_NOW);
    loaded = library != NULL && FIND(easy_init) && FIND(easy_setopt) && FIND(easy_perform) &&
             FIND(easy_getinfo) && FIND(easy_reset) && FIND(easy_cleanup) && FIND(slist_append) &&
             FIND(slist_free_all);
}

const struct nl_libcurl *nl_libcurl(void) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, load_libcurl);
    return loaded ? &functions : NULL;
}
