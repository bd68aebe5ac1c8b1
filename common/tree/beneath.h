// Opens directories below a root by untrusted names. Symbolic links cannot lead out of the root.
#ifndef NODELINK_COMMON_TREE_BENEATH_H
#define NODELINK_COMMON_TREE_BENEATH_H

// Opens the directory `path` below `root` ("": the root itself). Returns -1 with errno on failure:
// EXDEV, ELOOP or ENOTDIR if the path leads outside.
int nl_tree_open_beneath(int root, const char *path);
// Like nl_tree_open_beneath, but symbolic links below the first component of `path` may not lead
// out of that component.
int nl_tree_open_confined(int root, const char *path);

typedef int (*nl_tree_opener)(int root, const char *path);  // either function above

#endif
