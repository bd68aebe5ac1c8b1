// The HTTP API's description. Loop thread.
#ifndef NODELINK_SERVER_HTTP_OPENAPI_H
#define NODELINK_SERVER_HTTP_OPENAPI_H

// Returns the document to serve: openapi.json plus the task and agent schemas, which are generated
// from their field tables. The text is built once. Returns NULL if out of memory.
const char *nl_openapi_text(void);

#endif
